package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"time"
)

// server describes each request in its response, over HTTP/1.1, HTTP/2 and gRPC on every port.
func server(args []string) error {
	flags := flag.NewFlagSet("server", flag.ContinueOnError)
	isTLS := map[string]bool{}
	for _, name := range []string{"port", "grpc", "tcp", "tls"} {
		flags.Func(name, "`PORT` to listen on", func(port string) error {
			isTLS[port] = isTLS[port] || name == "tls"
			return nil
		})
	}
	// The suite passes certificate files of Istio's image. Generate a certificate instead.
	flags.String("crt", "", "ignored")
	flags.String("key", "", "ignored")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if len(isTLS) == 0 {
		isTLS["8080"] = false
	}
	certificate, err := newCertificate()
	if err != nil {
		return err
	}

	failed := make(chan error)
	for port, encrypted := range isTLS {
		one := http.Server{
			Addr:              ":" + port,
			Handler:           http.HandlerFunc(answer),
			Protocols:         new(http.Protocols),
			ReadHeaderTimeout: time.Minute,
			TLSConfig:         &tls.Config{Certificates: []tls.Certificate{certificate}},
		}
		one.Protocols.SetHTTP1(true)
		one.Protocols.SetHTTP2(true)
		one.Protocols.SetUnencryptedHTTP2(true)
		go func() {
			if encrypted {
				failed <- one.ListenAndServeTLS("", "")
			} else {
				failed <- one.ListenAndServe()
			}
		}()
	}
	return <-failed
}

func answer(response http.ResponseWriter, request *http.Request) {
	if _, err := io.Copy(io.Discard, request.Body); err != nil {
		return
	}
	hostname, _ := os.Hostname()
	caller, _, _ := net.SplitHostPort(request.RemoteAddr)
	port := ""
	if local, ok := request.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		_, port, _ = net.SplitHostPort(local.String())
	}
	var text bytes.Buffer
	fmt.Fprintf(&text, "Hostname=%s\nServicePort=%s\nIP=%s\n", hostname, port, caller)
	fmt.Fprintf(&text, "Host=%s\nMethod=%s\n", request.Host, request.Method)
	fmt.Fprintf(&text, "URL=%s\nProto=%s\n", request.URL, request.Proto)
	writeHeader(&text, "RequestHeader", request.Header)

	body := text.Bytes()
	if isGRPC(request.Header) {
		response.Header().Set("Content-Type", grpcType)
		response.Header().Set("Trailer", "Grpc-Status")
		body = message(body)
		defer response.Header().Set("Grpc-Status", "0")
	}
	// Ignore errors: the client may have disconnected.
	_, _ = response.Write(body)
}

// newCertificate returns a certificate that no client verifies.
func newCertificate() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     []string{"echo"},
		NotBefore:    now.Add(-time.Hour),
		NotAfter:     now.AddDate(1, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
