package cmdutil

import (
	"io"

	"github.com/skep-dev/skep/internal/core/printable"
)

// escapingWriter applies printable.Text to each write.
type escapingWriter struct{ raw io.Writer }

// Escaping returns a writer through which no text can control a terminal. Each write must consist of whole characters.
// It also escapes for a pipe or a file, since those are often shown on a terminal too.
func Escaping(w io.Writer) io.Writer { return escapingWriter{w} }

// Write implements [io.Writer].
func (w escapingWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.raw, printable.Text(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Raw returns the writer below App.Out or App.Err. It is for data that must stay exact, such as logs and archives, and for
// the program's own control sequences.
func Raw(w io.Writer) io.Writer {
	if escaping, ok := w.(escapingWriter); ok {
		return escaping.raw
	}
	return w
}
