// Command workload is the server and client in the pods of the production tests. The tests control
// it through a Unix socket and read its files, which needs neither the network nor the API server.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

func main() {
	var addresses, urls []string
	hostname, _ := os.Hostname()
	name := flag.String("name", hostname, "the name in responses, and of the files")
	directory := flag.String("directory", "/shared", "where to create the socket and the logs")
	probes := flag.Bool("probes", false, "also listen for TCP and HTTPS probes")
	flag.Func("listen", "an `ADDRESS` to serve HTTP, gRPC and UDP on", appendTo(&addresses))
	flag.Func("load", "a `URL` to call continuously", appendTo(&urls))
	flag.Parse()
	check(os.Chdir(*directory))
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	var running sync.WaitGroup
	app := &server{name: *name, requests: openLog(*name + ".requests")}
	for _, address := range addresses {
		listener := listen("tcp", address)
		running.Go(func() { app.serve(stopping, listener) })
		go echoDatagrams(address)
	}
	if *probes {
		app.listenForProbes()
	}
	for _, url := range urls {
		running.Go(func() { generateLoad(stopping, url, openLog(*name+".calls")) })
	}
	go serveControl(*name+".sock", app)
	<-stopping.Done()
	running.Wait()
}

func serveControl(path string, app *server) {
	http.HandleFunc("/call", func(response http.ResponseWriter, request *http.Request) {
		var calls batch
		check(json.NewDecoder(request.Body).Decode(&calls))
		_ = json.NewEncoder(response).Encode(calls.run())
	})
	http.HandleFunc("/health", func(response http.ResponseWriter, request *http.Request) {
		var healthy bool
		check(json.NewDecoder(request.Body).Decode(&healthy))
		app.setHealthy(healthy)
		_ = json.NewEncoder(response).Encode(healthy)
	})
	// A restarted container finds its old socket.
	_ = os.Remove(path)
	check(http.Serve(listen("unix", path), nil))
}

func appendTo(list *[]string) func(string) error {
	return func(value string) error {
		*list = append(*list, value)
		return nil
	}
}

func listen(network, address string) net.Listener {
	listener, err := net.Listen(network, address)
	check(err)
	return listener
}

func openLog(path string) *log.Logger {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	check(err)
	return log.New(file, "", 0)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
