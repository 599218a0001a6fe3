// Command echo replaces Istio's echo program in the Gateway API mesh tests, because the test
// clusters cannot pull its image. The name of the executable selects the server or the client.
package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

const (
	grpcType = "application/grpc"
	// The prefix of a gRPC message: the compression flag and the length.
	prefixLength = 5
)

func main() {
	run := server
	if filepath.Base(os.Args[0]) == "client" {
		run = client
	}
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func isGRPC(header http.Header) bool {
	return strings.HasPrefix(header.Get("Content-Type"), grpcType)
}

// message frames plain text as a gRPC message. Proxies do not parse the content.
func message(text []byte) []byte {
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(text)))
	return append(prefix, text...)
}

func writeHeader(to io.Writer, key string, header http.Header) {
	for name, values := range header {
		for _, value := range values {
			fmt.Fprintf(to, "%s=%s:%s\n", key, name, value)
		}
	}
}
