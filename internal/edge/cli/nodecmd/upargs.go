package nodecmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/core/printable"
)

// fromStdin is the value of --join that reads the token from standard input.
const fromStdin = "-"

// readToken reads a join token from the first line of in.
func readToken(in io.Reader) (string, error) {
	lines := bufio.NewScanner(in)
	lines.Scan()
	if err := lines.Err(); err != nil {
		return "", fmt.Errorf("read the join token: %w", err)
	}
	token := strings.TrimSpace(lines.Text())
	if token == "" {
		return "", errors.New("--join - reads the join token from standard input, which has none")
	}
	return token, nil
}

// commandLine is how the user ran `skep up`.
type commandLine struct {
	flags *pflag.FlagSet
	sudo  bool
}

// with returns the command line with one flag added or replaced. The flag is written as NAME or NAME=VALUE.
func (c commandLine) with(flag string) string {
	words := []string{"skep", "up"}
	if c.sudo {
		words = []string{"sudo", "skep", "up"}
	}
	replaced, _, _ := strings.Cut(flag, "=")
	c.flags.Visit(func(f *pflag.Flag) {
		if f.Name == replaced {
			return
		}
		values := []string{f.Value.String()}
		if many, ok := f.Value.(pflag.SliceValue); ok {
			values = many.GetSlice()
		}
		for _, v := range values {
			words = append(words, "--"+f.Name+"="+printable.Command(v))
		}
	})
	words = append(words, "--"+flag)
	for _, arg := range c.flags.Args() {
		words = append(words, printable.Command(arg))
	}
	return strings.Join(words, " ")
}
