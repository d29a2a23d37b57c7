package cmdutil

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ReadKey returns the first line with text of a file, of standard input for "-", "" for no file.
func (a *App) ReadKey(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	in := a.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return "", fmt.Errorf("read unlock key: %w", err)
		}
		defer f.Close() //nolint:errcheck // only read
		in = f
	}
	lines := bufio.NewScanner(DecodeText(in))
	for lines.Scan() {
		if key := strings.TrimSpace(lines.Text()); key != "" {
			return key, nil
		}
	}
	return "", errors.Join(errors.New("read unlock key: the input has no key"), lines.Err())
}

// DecodeText decodes text that an editor may have saved as UTF-16 or with a byte order mark.
func DecodeText(in io.Reader) io.Reader {
	return transform.NewReader(in, unicode.BOMOverride(transform.Nop))
}

// AskSecret reads a line without echoing it on a terminal.
func (a *App) AskSecret(prompt string) (string, error) {
	if f, ok := a.In.(*os.File); ok && a.ReadsTerminal() {
		_, _ = fmt.Fprintln(a.Err, prompt) // a failed prompt cannot be reported
		text, err := term.ReadPassword(int(f.Fd()))
		if err != nil {
			return "", fmt.Errorf("read unlock key: %w", err)
		}
		return strings.TrimSpace(string(text)), nil
	}
	return a.ReadKey("-")
}

// Confirm asks for confirmation on a terminal, unless yes is set. A script needs yes: its input is not meant as an answer.
func (a *App) Confirm(yes bool) error {
	if yes {
		return nil
	}
	if !a.ReadsTerminal() {
		return errors.New("nothing was changed: there is no terminal to ask on, so give --yes")
	}
	yes, err := a.Ask("\nContinue?")
	if err == nil && !yes {
		return errors.New("nothing was changed: answer y, or give --yes")
	}
	return err
}

// Interactive reports whether a user can see a question and answer it.
func (a *App) Interactive() bool { return a.ReadsTerminal() && TerminalWidth(a.Out) > 0 && !a.JSON }

// ReadsTerminal reports whether standard input is a terminal.
func (a *App) ReadsTerminal() bool {
	f, ok := a.In.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// HasInput reports whether standard input is a file or a pipe with data, or the output of a command in the same
// pipeline. It reads none, which a script may still need.
func (a *App) HasInput() bool {
	f, ok := a.In.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	if info.Mode().IsRegular() {
		offset, err := f.Seek(0, io.SeekCurrent)
		return err == nil && offset < info.Size()
	}
	return info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 && bringsData(f, info)
}

// Ask asks a question on standard error. The answer may be piped, and is no at the end of the input.
func (a *App) Ask(question string) (yes bool, _ error) {
	_, _ = fmt.Fprint(a.Err, question+" [y/N] ") // a failed prompt cannot be reported
	answer, err := bufio.NewReader(a.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return false, fmt.Errorf("read the answer: %w", err)
	}
	if !a.ReadsTerminal() { // which would have echoed the end of the line
		_, _ = fmt.Fprintln(a.Err)
	}
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes", nil
}
