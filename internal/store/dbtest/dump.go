package dbtest

import (
	"bytes"
	"os/exec"
	"regexp"
	"strconv"
)

// restrictCommand matches the commands of psql that only its recent versions know.
var restrictCommand = regexp.MustCompile(`(?m)^\\(un)?restrict .*\n`)

// Dump returns the schema and the rows of the database at url, as the server's own backup program writes them.
func (s *Server) Dump(url string) []byte {
	s.t.Helper()
	if s.Kind == PostgreSQL {
		return restrictCommand.ReplaceAll(s.runClient(nil, "pg_dump", "--no-owner", url), nil)
	}
	return s.runClient(nil, "mariadb-dump", append(s.mariaDBLogin(), "--hex-blob", "--skip-comments", Name(url))...)
}

// Restore loads the result of [Server.Dump] into a new database, and returns its URL.
func (s *Server) Restore(dump []byte) (url string) {
	s.t.Helper()
	url = s.Database()
	if s.Kind == PostgreSQL {
		s.runClient(dump, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", url)
	} else {
		s.runClient(dump, "mariadb", append(s.mariaDBLogin(), Name(url))...)
	}
	return url
}

func (s *Server) mariaDBLogin() []string {
	return []string{"--no-defaults", "--host=127.0.0.1", "--port=" + strconv.Itoa(s.Port), "--user=" + User, "--password=" + Password}
}

// runClient runs a client program of the server, and returns its output.
func (s *Server) runClient(input []byte, program string, args ...string) []byte {
	s.t.Helper()
	need(s.t, program, s.Kind)
	var stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), find(program), args...)
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s failed: %v\n%s", program, err, &stderr)
	}
	return out
}
