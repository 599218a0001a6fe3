package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
)

// reply describes a request as the server saw it.
type reply struct {
	Pod      string `json:"pod"`
	Port     int    `json:"port"`
	Path     string `json:"path"`
	Source   string `json:"source"`
	Identity string `json:"identity"`
}

type server struct {
	name      string
	requests  *log.Logger
	unhealthy atomic.Bool
	tcpProbes net.Listener
}

func (s *server) serve(stopping context.Context, listener net.Listener) {
	one := http.Server{Handler: s, Protocols: new(http.Protocols)}
	one.Protocols.SetHTTP1(true)
	one.Protocols.SetUnencryptedHTTP2(true)
	go one.Serve(listener)
	<-stopping.Done()
	check(one.Shutdown(context.Background()))
}

// echoDatagrams returns each datagram to its sender.
func echoDatagrams(address string) {
	socket, err := net.ListenPacket("udp", address)
	check(err)
	buffer := make([]byte, 64)
	for {
		if length, from, err := socket.ReadFrom(buffer); err == nil {
			_, _ = socket.WriteTo(buffer[:length], from)
		}
	}
}

func (s *server) listenForProbes() {
	s.tcpProbes = listen("tcp", ":8001")
	go http.Serve(s.tcpProbes, s)
	encrypted := httptest.Server{Listener: listen("tcp", ":8443"), Config: &http.Server{Handler: s}}
	encrypted.StartTLS()
}

// setHealthy decides the result of probes. The port for TCP probes stays closed once it has failed.
func (s *server) setHealthy(healthy bool) {
	s.unhealthy.Store(!healthy)
	if !healthy && s.tcpProbes != nil {
		_ = s.tcpProbes.Close()
	}
}

func (s *server) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	_, _ = io.Copy(io.Discard, request.Body)
	s.requests.Println(request.URL.Path)
	identity := request.Header.Get("X-Forwarded-Client-Cert")
	switch request.URL.Path {
	case "/grpc.health.v1.Health/Check":
		s.answerGRPCProbe(response)
	case "/metrics":
		response.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprintf(response, "scraped{server=%q,identity=%q} 1\n", s.name, identity)
	default:
		if request.URL.Path == "/healthz" && s.unhealthy.Load() {
			response.WriteHeader(http.StatusServiceUnavailable)
		}
		source, _, _ := net.SplitHostPort(request.RemoteAddr)
		port := request.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).Port
		_ = json.NewEncoder(response).Encode(
			reply{Pod: s.name, Port: port, Path: request.URL.Path, Source: source, Identity: identity})
	}
}

func (s *server) answerGRPCProbe(response http.ResponseWriter) {
	const serving, notServing = 1, 2
	status := byte(serving)
	if s.unhealthy.Load() {
		status = notServing
	}
	response.Header().Set("Content-Type", "application/grpc")
	response.Header().Set("Trailer", "Grpc-Status")
	// An uncompressed message of two bytes, with the status in field 1.
	_, _ = response.Write([]byte{0, 0, 0, 0, 2, 0x08, status})
	response.Header().Set("Grpc-Status", "0")
}
