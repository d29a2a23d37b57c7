package cmdutil

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/moby/moby/client"
)

// LoadImages loads one archive and prints the images it contained.
func (a *App) LoadImages(ctx context.Context, d *client.Client, file string) error {
	in := a.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return fmt.Errorf("load images: %w", err)
		}
		defer f.Close() //nolint:errcheck // only read
		in = f
	}
	resp, err := d.ImageLoad(ctx, in, client.ImageLoadWithQuiet(true))
	if err != nil {
		return fmt.Errorf("load %s: %w", file, Unreachable(d, err))
	}
	defer resp.Close() //nolint:errcheck // read to the end below
	lines := bufio.NewScanner(io.LimitReader(resp, 16<<20))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() && lines.Err() == nil { // after an error, the last line is incomplete
		var message struct{ Stream, Error string }
		if err := json.Unmarshal(lines.Bytes(), &message); err != nil {
			return fmt.Errorf("load %s: the daemon gave an unexpected answer: %q", file, lines.Text())
		}
		if message.Error != "" {
			return fmt.Errorf("load %s: %w", file, errors.New(message.Error))
		}
		if text := strings.TrimSpace(message.Stream); text != "" {
			a.Infof("%s", text)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("load %s: %w", file, err)
	}
	return nil
}
