package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// lightNode is the node's end of a session with a manager. It implements only the necessary part of gRPC, at a third
// of the cost of the gRPC client, because 10,000 nodes share the CPUs with the manager. It omits flow control, since
// it receives less than the window that it grants, and sends little.
type lightNode struct {
	conn    *tls.Conn
	framer  *http2.Framer // only run reads from it
	last    *string       // the session's id
	joined  func()
	pulse   *pulse
	parts   map[uint32][]byte // partial messages, by stream
	sending sync.Mutex
	out     bytes.Buffer // guarded by sending, as are the fields below
	next    uint32       // stream
	beat    uint32       // the stream of the last heartbeat
	timer   *time.Timer  // for the next one
}

// The streams that stay open.
const (
	sessionStream = 1 + 2*iota
	assignmentStream
)

const (
	dispatcherPath = "/docker.swarmkit.v1.Dispatcher/"
	grpcPrefix     = 5       // bytes before a message: whether it is compressed, and its length
	grantedWindow  = 1 << 30 // of a stream and of the connection
)

// runLight serves one session, until ctx ends or the session does.
func runLight(ctx context.Context, m *scaleProcess, creds *wire.Credentials, description *api.NodeDescription, last *string,
	joined func(),
) error {
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", m.addr)
	if err != nil {
		return err
	}
	defer raw.Close()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	n := &lightNode{
		conn: tls.Client(raw, creds.ClientTLS(pki.ManagerRole)), last: last, joined: joined, pulse: &m.pulse, parts: map[uint32][]byte{},
		next: sessionStream,
	}
	if err := n.conn.HandshakeContext(ctx); err != nil {
		return err
	}
	n.framer = http2.NewFramer(&n.out, bufio.NewReaderSize(n.conn, 2<<10))
	n.framer.SetReuseFrames()
	n.framer.ReadMetaHeaders = hpack.NewDecoder(0, nil)
	n.timer = time.AfterFunc(time.Hour, func() { _ = n.heartbeat() })
	defer n.timer.Stop()
	err = n.send(func() error {
		n.out.WriteString(http2.ClientPreface)
		return errors.Join(
			n.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: grantedWindow},
				http2.Setting{ID: http2.SettingHeaderTableSize}),
			n.framer.WriteWindowUpdate(0, grantedWindow),
		)
	})
	if err != nil {
		return err
	}
	if err := n.call("Session", &api.SessionRequest{Description: description, SessionId: *last}); err != nil {
		return err
	}
	for {
		f, err := n.framer.ReadFrame()
		if err != nil {
			return err
		}
		if err := n.take(f); err != nil {
			return err
		}
	}
}

// send writes what f puts into out.
func (n *lightNode) send(f func() error) error {
	n.sending.Lock()
	defer n.sending.Unlock()
	n.out.Reset()
	if err := f(); err != nil {
		return err
	}
	_, err := n.conn.Write(n.out.Bytes())
	return err
}

// call begins a call with its only message.
func (n *lightNode) call(method string, m proto.Message) error {
	data, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, grpcPrefix, 256), m)
	if err != nil {
		return err
	}
	binary.BigEndian.PutUint32(data[1:], uint32(len(data)-grpcPrefix))
	return n.send(func() error {
		stream := n.next
		n.next += 2
		if method == "Heartbeat" {
			n.beat = stream
		}
		return errors.Join(
			n.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: callHeaders(method), EndHeaders: true}),
			n.framer.WriteData(stream, true, data),
		)
	})
}

// callHeaders returns the headers of a call, without using HPACK's dynamic table.
func callHeaders(method string) []byte {
	var block bytes.Buffer
	e := hpack.NewEncoder(&block)
	e.SetMaxDynamicTableSize(0)
	for _, h := range [][2]string{
		{":method", "POST"},
		{":scheme", "https"},
		{":path", dispatcherPath + method},
		{":authority", pki.ManagerRole},
		{"content-type", "application/grpc"},
		{"te", "trailers"},
		{"skep-node", "true"},
	} {
		_ = e.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]}) // to memory
	}
	return block.Bytes()
}

// take handles one frame.
func (n *lightNode) take(f http2.Frame) error {
	switch f := f.(type) {
	case *http2.SettingsFrame:
		if !f.IsAck() {
			return n.send(n.framer.WriteSettingsAck)
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			return n.send(func() error { return n.framer.WritePing(true, f.Data) })
		}
	case *http2.DataFrame:
		return n.data(f.StreamID, f.Data())
	case *http2.MetaHeadersFrame:
		for _, h := range f.Fields {
			if h.Name == "grpc-status" && h.Value != "0" {
				return fmt.Errorf("the manager responded with %v", f.Fields)
			}
		}
	case *http2.GoAwayFrame, *http2.RSTStreamFrame:
		return errors.New(f.Header().String())
	}
	return nil
}

// data reassembles the messages of a stream.
func (n *lightNode) data(stream uint32, data []byte) error {
	if begun := n.parts[stream]; begun != nil {
		data = append(begun, data...)
		delete(n.parts, stream)
	}
	for len(data) >= grpcPrefix {
		end := grpcPrefix + int(binary.BigEndian.Uint32(data[1:]))
		if len(data) < end {
			break
		}
		if err := n.message(stream, data[grpcPrefix:end]); err != nil {
			return err
		}
		data = data[end:]
	}
	if len(data) > 0 {
		n.parts[stream] = bytes.Clone(data)
	}
	return nil
}

func (n *lightNode) message(stream uint32, data []byte) error {
	switch stream {
	case sessionStream:
		var msg api.SessionMessage
		if err := proto.Unmarshal(data, &msg); err != nil || *n.last == msg.GetSessionId() && n.next > assignmentStream {
			return err
		}
		*n.last = msg.GetSessionId()
		if err := n.call("Assignments", &api.AssignmentsRequest{SessionId: *n.last}); err != nil {
			return err
		}
		return n.heartbeat()
	case assignmentStream:
		var msg api.AssignmentsMessage
		if err := proto.Unmarshal(data, &msg); err != nil {
			return err
		}
		if msg.GetType() == api.AssignmentsMessage_COMPLETE {
			n.joined()
		}
		req, err := running(context.Background(), *n.last, nil, &msg)
		if err == nil && len(req.GetUpdates()) > 0 {
			err = n.call("UpdateTaskStatus", req)
		}
		return err
	}
	n.sending.Lock()
	beat := n.beat == stream
	n.sending.Unlock()
	if !beat {
		return nil
	}
	var resp api.HeartbeatResponse
	if err := proto.Unmarshal(data, &resp); err != nil {
		return err
	}
	n.timer.Reset(n.pulse.pause(resp.GetPeriod().AsDuration()))
	return nil
}

func (n *lightNode) heartbeat() error {
	return n.call("Heartbeat", &api.HeartbeatRequest{SessionId: *n.last})
}
