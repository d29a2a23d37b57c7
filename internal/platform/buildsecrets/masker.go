package buildsecrets

import (
	"bytes"
	"io"
	"slices"
	"strings"
)

// minMasked is the length of the shortest line of a secret that is masked. Shorter ones, such as the braces of a
// JSON file, would garble the output.
const minMasked = 4

// Masker is a writer that replaces each line of the secrets with asterisks. It holds back an incomplete line, because a
// secret may arrive in pieces; the builder limits the output of a step.
type Masker struct {
	out      io.Writer
	replacer *strings.Replacer
	also     func(lines string) string
	pending  []byte
}

// NewMasker returns a Masker that writes to out. also masks other text in whole lines. Call Flush after the last write.
func NewMasker(out io.Writer, values Values, also func(lines string) string) *Masker {
	var lines, pairs []string
	for _, value := range values {
		for line := range strings.Lines(string(value)) {
			line = strings.TrimSpace(line)
			if len(line) >= minMasked {
				lines = append(lines, line)
			}
		}
	}
	slices.SortFunc(lines, func(a, b string) int { return len(b) - len(a) }) // one may begin with another
	for _, line := range lines {
		pairs = append(pairs, line, "***")
	}
	return &Masker{out: out, replacer: strings.NewReplacer(pairs...), also: also}
}

// Write implements [io.Writer].
func (m *Masker) Write(p []byte) (n int, err error) {
	end := bytes.LastIndexByte(p, '\n') + 1
	if end > 0 {
		m.pending = append(m.pending, p[:end]...)
		err = m.Flush()
	}
	m.pending = append(m.pending, p[end:]...)
	return len(p), err
}

// Flush writes what is held back.
func (m *Masker) Flush() error {
	if len(m.pending) == 0 {
		return nil
	}
	_, err := io.WriteString(m.out, m.also(m.replacer.Replace(string(m.pending))))
	m.pending = m.pending[:0]
	return err
}
