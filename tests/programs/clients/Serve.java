import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.TreeMap;

/** The HTTP server of the JDK. */
class Serve {
    public static void main(String[] args) throws Exception {
        var port = Integer.parseInt(System.getenv("port"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            var length = exchange.getRequestBody().readAllBytes().length;
            var text = new StringBuilder(
                exchange.getRequestMethod() + " " + exchange.getRequestURI() + "\n");
            new TreeMap<>(exchange.getRequestHeaders())
                .forEach((name, values) -> text.append(name + ": " + values + "\n"));
            text.append(length + " bytes\n");
            var hasLength = exchange.getRequestURI().getPath().equals("/length");
            var answer = (hasLength ? "a length\n" : text.toString()).getBytes();
            exchange.getResponseHeaders().add("X-Made-By", "Java");
            var isHead = exchange.getRequestMethod().equals("HEAD");
            // A length of 0 selects chunked encoding.
            exchange.sendResponseHeaders(200, isHead ? -1 : hasLength ? answer.length : 0);
            if (!isHead) exchange.getResponseBody().write(answer);
            exchange.close();
        });
        server.start();
    }
}
