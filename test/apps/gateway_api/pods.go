// The two routes of Kubernetes that the suite calls without its client: the log of a pod, and a command in a pod.
package suite

import (
	"io"
	"net/http"
	"net/http/httptest"
	"time"

	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
)

func servePods() *httptest.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("/api/v1/namespaces/{namespace}/pods/{name}/{op}", func(w http.ResponseWriter, r *http.Request) {
		since, _ := time.Parse(time.RFC3339, r.URL.Query().Get("sinceTime"))
		q := question{"kind": "Pod", "command": r.URL.Query()["command"], "since": since.Unix()}
		for _, key := range []string{"op", "namespace", "name"} {
			q[key] = r.PathValue(key)
		}
		var output string
		if err := ask(q, &output); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else if q["op"] == "log" {
			io.WriteString(w, output)
		} else {
			stream(w, r, output)
		}
	})
	return httptest.NewServer(mux)
}

// stream sends the output of a command. The client opens three streams: stdout, stderr and one for errors.
func stream(w http.ResponseWriter, r *http.Request, output string) {
	if _, err := httpstream.Handshake(r, w, []string{"v4.channel.k8s.io"}); err != nil {
		return
	}
	streams := make(chan httpstream.Stream, 3)
	connection := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, replied <-chan struct{}) error {
		go func() { <-replied; streams <- s }()
		return nil
	})
	for _, s := range []httpstream.Stream{<-streams, <-streams, <-streams} {
		if s.Headers().Get("streamType") == "stdout" {
			io.WriteString(s, output)
		}
		s.Close()
	}
	<-connection.CloseChan()
}
