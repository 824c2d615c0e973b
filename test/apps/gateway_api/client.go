// What the tests of the mesh run in a pod: client URL [--method=METHOD] [-H NAME:VALUE]... [--count=N]
// It stands in for the client of Istio's echo server, and prints the lines of that program which the suite reads.
package suite

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "sigs.k8s.io/gateway-api/conformance/echo-basic/grpcechoserver"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func call(url string, words []string) {
	method, count, header := "GET", 1, http.Header{}
	for i, word := range words {
		if value, ok := strings.CutPrefix(word, "--method="); ok {
			method = value
		} else if value, ok := strings.CutPrefix(word, "--count="); ok {
			count = must(strconv.Atoi(value))
		} else if word == "-H" {
			name, value, _ := strings.Cut(words[i+1], ":")
			header.Add(name, value)
		}
	}
	if target, ok := strings.CutPrefix(url, "grpc://"); ok {
		callGRPC(target, count)
		return
	}
	for range count {
		callHTTP(method, url, header)
	}
}

func callGRPC(target string, count int) {
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	echo := pb.NewGrpcEchoClient(must(grpc.NewClient("passthrough:///"+target, plain)))
	for range count {
		reply := must(echo.Echo(context.Background(), &pb.EchoRequest{}))
		fmt.Printf("StatusCode=200\nHostname=%s\n\n", reply.Assertions.Context.Pod)
	}
}

func callHTTP(method, url string, header http.Header) {
	request := must(http.NewRequest(method, url, nil))
	request.Header, request.Host = header, header.Get("Host")
	response := must(http.DefaultTransport.RoundTrip(request))
	defer response.Body.Close()
	var seen struct {
		Pod     string
		Headers http.Header
	}
	json.NewDecoder(response.Body).Decode(&seen) // a redirect has no such body
	fmt.Printf("StatusCode=%d\nHostname=%s\n", response.StatusCode, seen.Pod)
	for side, all := range map[string]http.Header{"Request": seen.Headers, "Response": response.Header} {
		for name, values := range all {
			for _, value := range values {
				fmt.Printf("%sHeader=%s:%s\n", side, name, value)
			}
		}
	}
	fmt.Println()
}
