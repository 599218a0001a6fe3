import java.net.HttpURLConnection;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;

/** The JDK's HTTP clients. HttpClient requests HTTP/2 by Upgrade, unless set to HTTP/1.1. */
class Get {
    static void show(int status, Map<String, List<String>> fields) {
        System.out.println(status);
        fields.forEach((name, values) ->
            values.forEach(value -> System.out.println(name + ": " + value)));
    }

    public static void main(String[] args) {
        try {
            get(args);
        } catch (Exception failure) {
            // No stack trace, because it depends on thread scheduling.
            System.out.println(failure);
            System.exit(1);
        }
    }

    static void get(String[] args) throws Exception {
        var uri = URI.create(args[1]);
        if (args[0].equals("old")) {
            var connection = (HttpURLConnection) uri.toURL().openConnection();
            show(connection.getResponseCode(), connection.getHeaderFields());
            System.out.println(new String(connection.getInputStream().readAllBytes()));
            return;
        }
        var version = args[0].equals("2") ? HttpClient.Version.HTTP_2 : HttpClient.Version.HTTP_1_1;
        var client = HttpClient.newBuilder().version(version).build();
        var request = HttpRequest.newBuilder(uri);
        if (args[0].equals("post"))
            request.POST(HttpRequest.BodyPublishers.ofString("said".repeat(10000)));
        for (int round = 0; round < 3; round++) {
            var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
            System.out.println(response.version());
            show(response.statusCode(), response.headers().map());
            var text = response.body();
            System.out.println(text.length() > 4000 ? text.length() + " characters" : text);
        }
    }
}
