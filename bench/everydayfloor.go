package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/moby/moby/api/types/container"
)

// A floor is the part of an operation that no engine can avoid.
type floor struct {
	name string
	// command gets the arguments of the docker client.
	command func(ctx context.Context, args []string) *exec.Cmd
}

// untar is the floor of an operation that writes the files of an archive to the disk.
func (l *everydayLab) untar(name, archive string) *floor {
	return &floor{name, func(ctx context.Context, _ []string) *exec.Cmd {
		return exec.CommandContext(ctx, "tar", "-xf", archive, "-C", l.dir, "--one-top-level="+rand.Text())
	}}
}

// clientAlone is the floor of an operation that the client's own work limits.
func (l *everydayLab) clientAlone() *floor {
	return &floor{"the client with a server that answers from memory", func(ctx context.Context, args []string) *exec.Cmd {
		return l.docker(ctx, l.dir, args...).Cmd
	}}
}

// buildxAlone is a floor of builds: the client and its plugin start and exit. Both engines then run BuildKit.
func (l *everydayLab) buildxAlone() *floor {
	return &floor{"starting the client and buildx", func(ctx context.Context, _ []string) *exec.Cmd {
		return l.docker(ctx, l.engines[0].dir, "buildx", "version").Cmd
	}}
}

// serveClientAlone serves prepared responses to the requests of save, logs, service logs and exec.
func (l *everydayLab) serveClientAlone(ctx context.Context) error {
	id := strings.Repeat("x", 25)
	details := fmt.Sprintf("com.docker.swarm.node.id=%s,com.docker.swarm.service.id=%[1]s,com.docker.swarm.task.id=%[1]s ", id)
	object := fmt.Appendf(nil, `{"ID":%q,"ServiceID":%[1]q,"Slot":1,"Config":{},"State":{"Running":true},`+
		`"Spec":{"Name":"job","Mode":{"ReplicatedJob":{}},"TaskTemplate":{"ContainerSpec":{}}}}`, id)
	mux := http.NewServeMux()
	for pattern, response := range map[string][]byte{
		"/":                          object,
		"/{v}/images/get":            l.packed,
		"/{v}/containers/{id}/logs":  logFrames("", logLines),
		"/{v}/services/{id}/logs":    logFrames(details, serviceLines),
		"/{v}/exec/{execution}/json": []byte(`{"ExitCode":0}`),
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Api-Version", "1.50")
			_, _ = w.Write(response) // the client reports what is missing
		})
	}
	mux.HandleFunc("/{v}/exec/{execution}/start", echoInput)
	return l.serve(ctx, "unix", filepath.Join(l.dir, "s.sock"), mux)
}

// frameHeader appends the header of a frame of standard output.
func frameHeader(b []byte, size int) []byte {
	return binary.BigEndian.AppendUint32(append(b, 1, 0, 0, 0), uint32(size))
}

func logFrames(prefix string, lines int) (b []byte) {
	for i := range lines {
		line := prefix + fmt.Sprintf(logFormat+"\n", i)
		b = append(frameHeader(b, len(line)), line...)
	}
	return b
}

// echoInput answers the start of an exec as if it ran cat.
func echoInput(w http.ResponseWriter, r *http.Request) {
	_ = json.NewDecoder(r.Body).Decode(&container.ExecStartRequest{}) // only to reach the stream
	conn, in, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	_, err = io.WriteString(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	for frame := make([]byte, 8+64<<10); err == nil; {
		var n int
		n, err = in.Read(frame[8:])
		if n > 0 {
			frameHeader(frame[:0], n)
			_, err = conn.Write(frame[:8+n])
		}
	}
}
