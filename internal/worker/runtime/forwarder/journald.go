package forwarder

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// journald sends lines to systemd's journal by its own protocol.
type journald struct {
	*stream
	fields []byte // encoded, the same for all lines
}

func newJournald(socket string, o Origin, tag string, extra map[string]string) *journald {
	all := map[string]string{}
	for key, value := range extra {
		key = journalField(key)
		if key != "" {
			all[key] = value
		}
	}
	maps.Copy(all, map[string]string{
		"CONTAINER_ID": short(o.ID), "CONTAINER_ID_FULL": o.ID, "CONTAINER_NAME": o.Name, "CONTAINER_TAG": tag,
		"IMAGE_NAME": o.ImageName, "SYSLOG_IDENTIFIER": tag,
	})
	j := &journald{stream: &stream{address: address{network: "unixgram", address: socket}}}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		j.fields = appendField(j.fields, key, []byte(all[key]))
	}
	return j
}

func (j *journald) send(ctx context.Context, m message) error {
	priority := "6"
	if m.Stderr {
		priority = "3"
	}
	p := appendField(bytes.Clone(j.fields), "PRIORITY", []byte(priority))
	p = appendField(p, "SYSLOG_TIMESTAMP", []byte(m.Time.Format("2006-01-02T15:04:05.999999999Z07:00")))
	if m.part != nil {
		if !m.part.last { // readers join a marked message with the next one
			p = appendField(p, "CONTAINER_PARTIAL_MESSAGE", []byte("true"))
		}
		p = appendField(p, "CONTAINER_PARTIAL_ID", []byte(m.part.id))
		p = appendField(p, "CONTAINER_PARTIAL_ORDINAL", []byte(strconv.Itoa(m.part.ordinal)))
		p = appendField(p, "CONTAINER_PARTIAL_LAST", []byte(strconv.FormatBool(m.part.last)))
	}
	return j.write(ctx, appendField(p, "MESSAGE", m.text()))
}

// appendField encodes a field. Only text in one line may follow an equals sign; all else has its length
// in front.
func appendField(b []byte, name string, value []byte) []byte {
	b = append(b, name...)
	if utf8.Valid(value) && !bytes.ContainsRune(value, '\n') {
		return append(append(append(b, '='), value...), '\n')
	}
	b = binary.LittleEndian.AppendUint64(append(b, '\n'), uint64(len(value)))
	return append(append(b, value...), '\n')
}

// journalField makes a name that the journal takes: capitals, digits and underscores, which are not in
// front. It is empty if nothing is left.
func journalField(name string) string {
	name = strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(name))
	return strings.TrimLeft(name, "_0123456789")
}
