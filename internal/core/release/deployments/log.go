package deployments

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file keeps the beginning and the end of a deployment's output. Clients and managers use the same form, so a client
// can send all that a new leader needs.

// LogPartBytes is the size of the beginning of a log, and that of its end.
const LogPartBytes = 1 << 20

// AppendLog adds the output at an offset. It ignores what the log already has, and output after a gap, unless that gap is
// beyond the beginning.
func AppendLog(l *skepv1.DeploymentLogFile, offset uint64, data []byte) {
	switch {
	case offset <= l.GetSize():
		data = data[min(uint64(len(data)), l.GetSize()-offset):]
	case len(l.GetHead()) == LogPartBytes && len(data) > 0 && offset < 1<<62:
		l.Tail, l.Size = nil, offset
	default:
		return
	}
	l.Size += uint64(len(data))
	n := min(len(data), LogPartBytes-len(l.GetHead()))
	l.Head, l.Tail = append(l.Head, data[:n]...), append(l.Tail, data[n:]...)
	l.Tail = l.GetTail()[max(0, len(l.GetTail())-LogPartBytes):]
}

// LogFrom returns the first bytes that a log has at an offset or after it, and their offset. They are a copy.
func LogFrom(l *skepv1.DeploymentLogFile, offset uint64, most int) (at uint64, data []byte) {
	if offset < uint64(len(l.GetHead())) {
		at, data = offset, l.GetHead()[offset:]
	} else {
		start := l.GetSize() - uint64(len(l.GetTail()))
		at = min(max(offset, start), l.GetSize())
		data = l.GetTail()[at-start:]
	}
	return at, slices.Clone(data[:min(len(data), most)])
}

// LogText returns a log from an offset on, with a line in place of what has been dropped.
func LogText(l *skepv1.DeploymentLogFile, offset uint64) string {
	var text []byte
	for offset < l.GetSize() {
		at, data := LogFrom(l, offset, LogPartBytes)
		if at > offset {
			text = fmt.Appendf(text, "\n[%d bytes of the log are omitted]\n", at-offset)
		}
		text, offset = append(text, data...), at+uint64(len(data))
	}
	return string(text)
}
