// Go's net/http. `http serve` serves HTTP/1.1 and HTTP/2 without TLS, and `http get|post|h2 URL` is
// a client.
package main

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"sort"
	"strings"
	"time"
)

func main() {
	if os.Args[1] == "serve" {
		serve()
	}
	if err := call(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func protocols(http1, http2 bool) *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(http1)
	protocols.SetUnencryptedHTTP2(http2)
	return protocols
}

func write(to io.Writer, fields http.Header) {
	names := make([]string, 0, len(fields))
	for name := range fields {
		names = append(names, name)
	}
	sort.Strings(names)
	for _, name := range names {
		fmt.Fprintf(to, "%s: %q\n", name, fields[name])
	}
}

func serve() {
	handler := func(w http.ResponseWriter, r *http.Request) {
		hash := sha256.New()
		length, err := io.Copy(hash, r.Body)
		w.Header().Set("Trailer", "X-Sum")
		w.Header().Set("X-Made-By", "Go")
		fmt.Fprintf(w, "%s %s %s %s\n", r.Method, r.RequestURI, r.Proto, r.Host)
		write(w, r.Header)
		fmt.Fprintf(w, "length %d, encoding %v, %d bytes %x, %v\n",
			r.ContentLength, r.TransferEncoding, length, hash.Sum(nil), err)
		write(w, r.Trailer)
		w.(http.Flusher).Flush()
		w.Header().Set("X-Sum", "42")
	}
	server := http.Server{
		Addr:      "127.0.0.1:" + os.Getenv("port"),
		Handler:   http.HandlerFunc(handler),
		Protocols: protocols(true, true),
	}
	panic(server.ListenAndServe())
}

func call(kind, url string) error {
	method, body := "GET", io.Reader(nil)
	if kind == "post" {
		// MultiReader hides the length, so the body is chunked.
		method, body = "POST", io.MultiReader(strings.NewReader(strings.Repeat("said", 100000)))
	}
	request, err := http.NewRequest(method, url, body)
	if err != nil {
		return err
	}
	if kind == "post" {
		request.Trailer = http.Header{"X-End": {"yes"}}
	}
	transport := &http.Transport{
		Protocols:             protocols(kind != "h2", kind == "h2"),
		ExpectContinueTimeout: time.Second,
	}
	client := http.Client{Transport: transport}
	for round := range 3 {
		if round > 0 && kind == "post" {
			break
		}
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		text, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		fmt.Println(response.Proto, response.Status, response.ContentLength,
			response.TransferEncoding, response.Uncompressed)
		write(os.Stdout, response.Header)
		if len(text) < 4000 {
			fmt.Print(string(text))
		} else {
			fmt.Println(len(text), "bytes")
		}
		write(os.Stdout, response.Trailer)
	}
	return nil
}
