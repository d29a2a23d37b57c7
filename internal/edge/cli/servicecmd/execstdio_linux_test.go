package servicecmd

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func TestInputIsNeverDropped(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	a, runs := &cmdutil.App{Env: cmdutil.Env{In: r, Err: io.Discard}}, 0
	run := func() error {
		runs++
		return nil
	}
	if err := guardInput(a, false, run); err != nil || runs != 1 {
		t.Errorf("an idle pipe: %v, %d runs", err, runs)
	}
	slowProducer := guardInput(a, false, func() error {
		_, err := w.WriteString("rows")
		return err
	})
	for name, err := range map[string]error{"late": slowProducer, "early": guardInput(a, false, run)} {
		if err == nil || !strings.Contains(err.Error(), "-i") || !strings.Contains(err.Error(), "</dev/null") || runs != 1 {
			t.Errorf("%s input: %v, %d runs", name, err, runs)
		}
	}
	if err := guardInput(a, true, run); err != nil || runs != 2 {
		t.Errorf("with -i: %v, %d runs", err, runs)
	}
}
