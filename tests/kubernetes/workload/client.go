package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	loadInterval = 200 * time.Millisecond
	loadTimeout  = 5 * time.Second
)

// batch is a series of calls, each on a new connection. A tcp:// URL only connects, and a udp://
// URL waits for an echo.
type batch struct {
	URL     string
	Count   int
	Seconds float64
	Headers map[string]string
}

type result struct {
	reply
	URL     string  `json:"url"`
	Started float64 `json:"started"`
	Status  int     `json:"status"`
	Reason  string  `json:"reason"`
	Body    string  `json:"body"`
	Error   string  `json:"error"`
}

func (b batch) run() (results []result) {
	client := &http.Client{
		Transport: &http.Transport{DisableKeepAlives: true},
		Timeout:   time.Duration(b.Seconds * float64(time.Second)),
	}
	for range b.Count {
		results = append(results, call(client, b.URL, b.Headers))
	}
	return results
}

// generateLoad calls at a fixed rate, alternately on a new and on a pooled connection.
func generateLoad(stopping context.Context, url string, calls *log.Logger) {
	clients := []*http.Client{
		{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: loadTimeout},
		{Transport: &http.Transport{}, Timeout: loadTimeout},
	}
	var pending sync.WaitGroup
	ticks := time.Tick(loadInterval)
	for turn := 0; stopping.Err() == nil; turn++ {
		pending.Go(func() {
			line, _ := json.Marshal(call(clients[turn%2], url, nil))
			calls.Println(string(line))
		})
		<-ticks
	}
	pending.Wait()
}

func call(client *http.Client, url string, headers map[string]string) result {
	outcome := result{URL: url, Started: float64(time.Now().UnixMilli()) / 1000}
	if err := outcome.exchange(client, headers); err != nil {
		outcome.Error, outcome.Body = classify(err), err.Error()
	}
	return outcome
}

func (r *result) exchange(client *http.Client, headers map[string]string) error {
	if address, found := strings.CutPrefix(r.URL, "tcp://"); found {
		connection, err := net.DialTimeout("tcp", address, client.Timeout)
		if err != nil {
			return err
		}
		return connection.Close()
	}
	if address, found := strings.CutPrefix(r.URL, "udp://"); found {
		return awaitEcho(address, client.Timeout)
	}
	request, err := http.NewRequest(http.MethodGet, r.URL, nil)
	check(err)
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	request.Host = headers["Host"]
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	r.Status, r.Reason = response.StatusCode, response.Header.Get("Causeway-Reason")
	body, err := io.ReadAll(response.Body)
	if json.Unmarshal(body, &r.reply) != nil || r.Pod == "" {
		r.Body = string(body)
	}
	return err
}

func awaitEcho(address string, timeout time.Duration) error {
	socket, err := net.Dial("udp", address)
	if err != nil {
		return err
	}
	defer socket.Close()
	check(socket.SetDeadline(time.Now().Add(timeout)))
	if _, err = socket.Write([]byte{1}); err == nil {
		_, err = socket.Read(make([]byte, 1))
	}
	return err
}

func classify(err error) string {
	var lookup *net.DNSError
	switch {
	case errors.As(err, &lookup):
		return "unresolved"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refused"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "unreachable"
	case os.IsTimeout(err):
		return "timeout"
	default:
		return "closed"
	}
}
