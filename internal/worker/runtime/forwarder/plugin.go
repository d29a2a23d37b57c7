package forwarder

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/plugin"
)

const (
	// pluginTimeout bounds StartLogging, and the wait for a plugin to read. A fault is reported after that.
	pluginTimeout = 10 * time.Second
	// pluginStop bounds the end of a stream, which a shutdown of the daemon waits for.
	pluginStop = 2 * time.Second
	// pluginFIFOs is where a managed plugin finds its FIFOs.
	pluginFIFOs = "/run/docker/logging"
)

// logPlugin is a log driver plugin, which reads a container's log from a FIFO.
type logPlugin struct {
	plugins plugin.Finder
	log     Log

	// These describe the stream; fifo is nil without one.
	plugin     plugin.Plugin
	file, path string // the FIFO as the plugin and as the host see it
	fifo       *os.File
	// rest is what a write that timed out has left of a record. The retry continues there.
	rest []byte
}

// logInfo describes a container to a plugin.
type logInfo struct {
	Config                                           map[string]string
	ContainerID, ContainerName, ContainerEntrypoint  string
	ContainerImageID, ContainerImageName, DaemonName string
	ContainerArgs, ContainerEnv                      []string
	ContainerLabels                                  map[string]string
	ContainerCreated                                 time.Time
}

type logRequest struct {
	File string
	Info *logInfo `json:",omitempty"`
}

func (*logPlugin) requireAcks() {}

func (p *logPlugin) send(ctx context.Context, m message) error {
	if p.fifo == nil {
		return p.start(ctx, logRecord(m))
	}
	if p.rest == nil {
		p.rest = logRecord(m)
	}
	n, err := p.write(ctx, p.rest)
	switch {
	case err == nil:
		p.rest = nil
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		p.rest = p.rest[n:]
		return fmt.Errorf("plugin %s does not read the log", p.plugin.Name)
	}
	p.stop(ctx)
	return fmt.Errorf("plugin %s has closed the log", p.plugin.Name)
}

func (p *logPlugin) write(ctx context.Context, data []byte) (int, error) {
	fifo := p.fifo
	if err := fifo.SetWriteDeadline(time.Now().Add(pluginTimeout)); err != nil {
		return 0, err
	}
	defer context.AfterFunc(ctx, func() { _ = fifo.SetWriteDeadline(time.Unix(1, 0)) })()
	return fifo.Write(data)
}

// start opens a stream with its first record.
func (p *logPlugin) start(ctx context.Context, first []byte) (err error) {
	p.plugin, err = p.plugins.Lookup(ctx, p.log.Driver, plugin.LogDriver)
	if err != nil {
		return err
	}
	dir := pluginFIFOs
	if p.plugin.Root == "" {
		dir = filepath.Dir(p.log.Path)
	}
	p.file = filepath.Join(dir, p.log.Origin.ID)
	p.path, err = p.plugin.HostPath(p.file)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(p.path); err == nil { // left by a daemon that was killed
		p.stop(ctx)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(p.path), 0o700), unix.Mkfifo(p.path, 0o600)); err != nil {
		return fmt.Errorf("create FIFO for plugin %s: %w", p.plugin.Name, err)
	}
	defer func() {
		if err != nil {
			p.stop(ctx)
		}
	}()
	// The plugin may open the FIFO after it has responded, so this reader stands in until then. Afterwards a write must
	// fail if the plugin is gone.
	standIn, err := os.OpenFile(p.path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer standIn.Close() //nolint:errcheck // never read
	p.fifo, err = os.OpenFile(p.path, os.O_WRONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	if err := p.plugin.Call(ctx, pluginTimeout, "LogDriver.StartLogging", logRequest{p.file, p.info()}, nil); err != nil {
		return err
	}
	if _, err := p.write(ctx, first); err != nil || !p.drained(ctx, pluginTimeout) {
		return fmt.Errorf("plugin %s does not read the log", p.plugin.Name)
	}
	return nil
}

func (p *logPlugin) info() *logInfo {
	o := p.log.Origin
	// The options of the local copy are not the plugin's, which may refuse those that it does not know.
	options := maps.Clone(p.log.Options)
	maps.DeleteFunc(options, func(key, _ string) bool { return strings.HasPrefix(key, "cache-") })
	info := &logInfo{
		Config: options, ContainerID: o.ID, ContainerName: "/" + o.Name, ContainerImageID: o.ImageID, ContainerImageName: o.ImageName,
		DaemonName: o.DaemonName, ContainerEnv: o.Env, ContainerLabels: o.Labels, ContainerCreated: o.Created,
	}
	if len(o.Argv) > 0 {
		info.ContainerEntrypoint, info.ContainerArgs = o.Argv[0], o.Argv[1:]
	}
	return info
}

// drained waits until the plugin has read all that was written, and reports whether it has.
func (p *logPlugin) drained(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := p.fifo.SyscallConn()
	for poll := backoff.New(backoff.Policy{First: time.Millisecond, Max: 100 * time.Millisecond}); err == nil; err = poll.Wait(ctx) {
		unread := -1
		if raw.Control(func(fd uintptr) { unread, err = unix.IoctlGetInt(int(fd), unix.TIOCINQ) }) == nil && err == nil && unread == 0 {
			return true
		}
	}
	return false
}

// stop ends the stream.
func (p *logPlugin) stop(ctx context.Context) {
	_ = p.plugin.Call(ctx, pluginStop, "LogDriver.StopLogging", logRequest{File: p.file}, nil) // it also ends with the FIFO
	if p.fifo != nil {
		_ = p.fifo.Close() // nothing is buffered
	}
	_ = os.Remove(p.path) // the next start reports it if it stays
	p.fifo, p.rest = nil, nil
}

func (p *logPlugin) close() {
	if p.fifo != nil {
		ctx := context.Background() //nolint:forbidigo // the stream is also closed after its job is canceled
		p.drained(ctx, pluginStop)
		p.stop(ctx)
	}
}

// logRecord encodes a message as a plugin reads it: a big-endian length, and Docker's protobuf message LogEntry.
func logRecord(m message) []byte {
	text := func(b []byte, field protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
	}
	number := func(b []byte, field protowire.Number, value uint64) []byte {
		return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), value)
	}
	source := "stdout"
	if m.Stderr {
		source = "stderr"
	}
	b := text(make([]byte, 4, len(m.Data)+64), 1, []byte(source))
	b = number(b, 2, uint64(m.Time.UnixNano()))
	b = text(b, 3, bytes.TrimSuffix(m.Data, []byte("\n")))
	if m.part != nil {
		meta := number(nil, 1, protowire.EncodeBool(m.part.last))
		meta = number(text(meta, 2, []byte(m.part.id)), 3, uint64(m.part.ordinal))
		b = text(number(b, 4, 1), 5, meta)
	}
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return b
}
