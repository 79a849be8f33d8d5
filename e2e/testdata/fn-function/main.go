// Fn-function is a function for Fn servers. The request's body is the duration of the call, or
// "fail" for a 503 that looks like the server's refusal.
package main

import (
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
)

func main() {
	// The server connects as soon as the path exists, so the socket must be listening by then.
	path := strings.TrimPrefix(os.Getenv("FN_LISTENER"), "unix:")
	ln, err := net.Listen("unix", path+".new")
	if err != nil {
		log.Fatal(err)
	}
	if err := os.Link(path+".new", path); err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if string(body) == "fail" {
			w.Header().Set("Fn-Http-Status", "503")
			w.Header().Set("Fn-Http-H-Retry-After", "15")
		}
		duration, _ := time.ParseDuration(string(body))
		time.Sleep(duration)
	})))
}
