package checkpoints

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/test/cmdtest"
)

// forwarder is an mp that sends its command line to a socket, given the interpreter and the socket's path.
const forwarder = `#!/bin/sh
exec %q -ISc '
import json, os, socket, sys
with socket.socket(socket.AF_UNIX) as s:
    s.connect(sys.argv[1])
    s.sendall(json.dumps({"args": sys.argv[2:], "dir": os.getcwd(), "env": dict(os.environ)}).encode())
    code, out, err = json.load(s.makefile(encoding="utf-8"))
sys.stdout.write(out)
sys.stderr.write(err)
sys.exit(code)
' %q "$@"
`

// runWithInProcessMP is like runWithMP, but runs the script's commands in this process, one at a time.
// Loading libtorch takes longer than most of them.
func runWithInProcessMP(t *testing.T, python string, args ...string) {
	bin, err := os.MkdirTemp("/tmp", "mp-") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(bin)
	listener, err := net.Listen("unix", filepath.Join(bin, "socket"))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := os.WriteFile(filepath.Join(bin, "mp"), fmt.Appendf(nil, forwarder, python, listener.Addr()), 0o755); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer listener.Close()
		runPython(t, bin, exec.Command(python, args...))
	}()
	for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
		t.Run("mp", func(t *testing.T) { serveCommand(t, conn) })
		conn.Close()
	}
	<-done
}

// serveCommand runs the forwarder's command, in its directory and with its settings until t ends.
func serveCommand(t *testing.T, conn net.Conn) {
	var request struct {
		Args []string
		Dir  string
		Env  map[string]string
	}
	if err := json.NewDecoder(conn).Decode(&request); err != nil {
		t.Fatal(err)
	}
	t.Chdir(request.Dir)
	for name, value := range request.Env {
		if strings.HasPrefix(name, "MP_") || strings.HasPrefix(name, "XDG_") {
			t.Setenv(name, value)
		}
	}
	code, stdout, stderr := cmdtest.Run(request.Args...)
	if err := json.NewEncoder(conn).Encode([]any{code, stdout, stderr}); err != nil {
		t.Fatal(err)
	}
}
