// A module for tests of Go's runtime, without an SDK. It needs Go 1.24:
//
//	GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared runtime.go
package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"time"
	"unsafe"
)

const requestHeaders, pause = 0, 1

//go:wasmimport env proxy_get_header_map_value
func getHeader(kind uint32, name string, value, size unsafe.Pointer) uint32

//go:wasmimport env proxy_send_local_response
func respond(status uint32, details, body, fields string, grpcStatus int32) uint32

var given []byte // by the host, for one call

//go:wasmexport proxy_abi_version_0_2_1
func version() {}

//go:wasmexport proxy_on_memory_allocate
func allocate(n uint32) unsafe.Pointer {
	given = make([]byte, n)
	return unsafe.Pointer(&given[0])
}

func header(name string) string {
	var at, size uint32
	given = nil
	getHeader(requestHeaders, name, unsafe.Pointer(&at), unsafe.Pointer(&size))
	return string(given)
}

// The memory grows, the collector runs, and a goroutine sleeps.
func work() int {
	done := make(chan int)
	go func() {
		time.Sleep(5 * time.Millisecond)
		done <- len(make([]byte, 40<<20))
	}()
	runtime.GC()
	return <-done
}

//go:wasmexport proxy_on_request_headers
func onRequestHeaders(context, count, isEnd uint32) uint32 {
	if header("x-do") == "panic" {
		panic("on purpose")
	}
	random := make([]byte, 100000)
	rand.Read(random)
	_, err := os.ReadFile("/etc/passwd")
	fmt.Println("printed by", "Go")
	body, _ := json.Marshal(map[string]any{
		"host":   header("host"),
		"region": os.Getenv("REGION"),
		"time":   time.Now().Unix(),
		"random": random[len(random)-16:],
		"file":   err == nil,
		"bytes":  work(),
	})
	respond(200, "", string(body), "", -1)
	return pause
}

func main() {}
