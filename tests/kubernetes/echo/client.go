package main

import (
	"bytes"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// The time limit of one request.
const patience = 5 * time.Second

// client sends the requests that its arguments describe and prints the responses.
func client(args []string) error {
	flags := flag.NewFlagSet("client", flag.ContinueOnError)
	method := flags.String("method", http.MethodGet, "HTTP method")
	count := flags.Int("count", 1, "how many requests to make, one after the other")
	header, host := http.Header{}, ""
	flags.Func("H", "`NAME:VALUE` of a header", func(text string) error {
		name, value, found := strings.Cut(text, ":")
		switch {
		case !found:
			return fmt.Errorf("%q has no colon", text)
		case strings.EqualFold(name, "host"):
			host = value
		default:
			// Keep the original case, to test that header matching ignores it.
			header[name] = append(header[name], strings.TrimSpace(value))
		}
		return nil
	})
	if len(args) == 0 {
		return fmt.Errorf("usage: client URL [--method=NAME] [-H NAME:VALUE]... [--count=N]")
	}
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}

	url := args[0]
	// Use a new connection for each request, as a new client would.
	transport := &http.Transport{
		DisableKeepAlives:  true,
		DisableCompression: true,
		TLSClientConfig:    &tls.Config{InsecureSkipVerify: true},
	}
	var body []byte
	if address, found := strings.CutPrefix(url, "grpc://"); found {
		url, *method, body = "http://"+address+"/echo.Echo/Echo", http.MethodPost, message(nil)
		header.Set("Content-Type", grpcType)
		header.Set("Te", "trailers")
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	caller := http.Client{
		Transport: transport,
		Timeout:   patience,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}
	for range *count {
		request, err := http.NewRequest(*method, url, bytes.NewReader(body))
		if err != nil {
			return err
		}
		request.Header, request.Host = header.Clone(), host
		answer, err := call(&caller, request)
		if err != nil {
			return err
		}
		fmt.Println(answer)
	}
	return nil
}

// call returns a response in the suite's format: KEY=VALUE lines, then an empty line.
func call(caller *http.Client, request *http.Request) (string, error) {
	response, err := caller.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return "", err
	}
	if isGRPC(response.Header) {
		// A gRPC response without a message has its status in the headers.
		status := response.Trailer.Get("Grpc-Status") + response.Header.Get("Grpc-Status")
		if status != "0" || len(body) < prefixLength {
			return "", fmt.Errorf("gRPC status %q with %d bytes", status, len(body))
		}
		body = body[prefixLength:]
	}
	var text strings.Builder
	fmt.Fprintf(&text, "StatusCode=%d\n", response.StatusCode)
	writeHeader(&text, "ResponseHeader", response.Header)
	for line := range strings.Lines(string(body)) {
		if line = strings.TrimSpace(line); line != "" {
			fmt.Fprintln(&text, line)
		}
	}
	return text.String(), nil
}
