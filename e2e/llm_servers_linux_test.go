package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"roost/internal/testkit/porttest"
)

// inferenceKey is the API key of the servers that support one.
const inferenceKey = "test-key"

// inferenceServer is a real inference server with one tiny model.
type inferenceServer struct {
	*child
	addr string
}

// inferenceCommand returns a command that uses one thread, and none of the user's files or settings.
func inferenceCommand(t testing.TB, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(optionalProgram(t, name), args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "OMP_NUM_THREADS=1", "MKL_NUM_THREADS=1"}
	return cmd
}

// startLlamaServer starts llama.cpp's server, which may still be loading the model on return.
func startLlamaServer(t testing.TB, model string) inferenceServer {
	addr := porttest.Free(t)
	host, port, _ := net.SplitHostPort(addr)
	server := start(t, inferenceCommand(t, "llama-server", "--model", writeTinyModel(t, model), "--alias", model, "--host", host, "--port", port,
		"--api-key", inferenceKey, "--offline", "--jinja", "--threads", "1", "--parallel", "4", "--ctx-size", "32768"))
	server.listens(t, addr)
	return inferenceServer{server, addr}
}

// startOllama starts Ollama with one model.
func startOllama(t testing.TB, model string) inferenceServer {
	addr := porttest.Free(t)
	cmd := inferenceCommand(t, "ollama", "serve")
	proxy := "http://" + newNode(t, http.NotFoundHandler()) // receives any request for the Internet
	cmd.Env = append(cmd.Env, "OLLAMA_HOST="+addr, "OLLAMA_MODELS="+t.TempDir(), "OLLAMA_NO_CLOUD=1", "HTTPS_PROXY="+proxy, "HTTP_PROXY="+proxy,
		"OLLAMA_DEBUG=1", "OLLAMA_NUM_PARALLEL=4", "OLLAMA_CONTEXT_LENGTH=8192")
	server := start(t, cmd)
	server.listens(t, addr)

	client := newClient(t, false)
	post := func(path string, body []byte) {
		if resp, text, err := do(client, "POST", "http://"+addr+path, body); err != nil || resp.StatusCode >= 300 {
			t.Fatalf("POST %s to Ollama: error %v, body %q; want a 2xx status", path, err, text)
		}
	}
	weights := []byte(readText(t, writeTinyModel(t, model)))
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256(weights))
	post("/api/blobs/"+digest, weights)
	create, _ := json.Marshal(map[string]any{
		"model": model, "stream": false, "files": map[string]string{"tiny.gguf": digest}, "parameters": map[string]any{"num_thread": 1, "num_predict": 8},
		"template": "{{ range .Messages }}{{ .Role }}: {{ .Content }};{{ end }}assistant: ",
	})
	post("/api/create", create)
	return inferenceServer{server, addr}
}
