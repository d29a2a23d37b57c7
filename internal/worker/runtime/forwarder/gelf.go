package forwarder

import (
	"bytes"
	"compress/flate"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/Graylog2/go-gelf/gelf"
)

// graylog sends lines in the Graylog Extended Log Format, over UDP in pieces and compressed.
type graylog struct {
	*stream // for TCP
	udp     *gelf.UDPWriter
	kind    gelf.CompressType
	level   int
	host    string
	extra   map[string]any
}

func newGELF(options map[string]string, o Origin, tag string, extra map[string]string) (*graylog, error) {
	to, err := gelfAddress(options["gelf-address"])
	if err != nil {
		return nil, err
	}
	g := &graylog{stream: &stream{address: to}, host: hostname(), level: flate.BestSpeed, extra: map[string]any{}}
	switch options["gelf-compression-type"] {
	case "zlib":
		g.kind = gelf.CompressZlib
	case "none":
		g.kind = gelf.CompressNone
	}
	if text := options["gelf-compression-level"]; text != "" {
		g.level, _ = strconv.Atoi(text) // checked
	}
	for key, value := range extra {
		g.extra["_"+key] = value
	}
	for key, value := range map[string]any{
		"container_id": o.ID, "container_name": o.Name, "image_id": o.ImageID, "image_name": o.ImageName, "command": o.Command(),
		"tag": tag, "created": o.Created,
	} {
		g.extra["_"+key] = value
	}
	return g, nil
}

func (g *graylog) send(ctx context.Context, m message) error {
	text := m.text()
	if len(text) == 0 {
		return nil // Graylog refuses messages without text
	}
	out := &gelf.Message{
		Version: "1.1", Host: g.host, Short: string(text), TimeUnix: float64(m.Time.UnixNano()/int64(time.Millisecond)) / 1000,
		Level: gelf.LOG_INFO, Extra: g.extra,
	}
	if m.Stderr {
		out.Level = gelf.LOG_ERR
	}
	if g.network == "tcp" {
		var b bytes.Buffer
		if err := out.MarshalJSONBuf(&b); err != nil {
			return fmt.Errorf("encode log line: %w", err)
		}
		b.WriteByte(0)
		return g.write(ctx, b.Bytes())
	}
	if g.udp == nil {
		w, err := gelf.NewUDPWriter(g.address.address)
		if err != nil {
			return fmt.Errorf("connect to %s: %w", g.address, err)
		}
		w.CompressionType, w.CompressionLevel = g.kind, g.level
		g.udp = w
	}
	if err := g.udp.WriteMessage(out); err != nil {
		g.close()
		return fmt.Errorf("send to %s: %w", g.address, err)
	}
	return nil
}

func (g *graylog) close() {
	g.stream.close()
	if g.udp != nil {
		_ = g.udp.Close() // nothing is buffered
		g.udp = nil
	}
}
