package commandstream_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/skep-dev/skep/internal/edge/commandstream"
)

func stream(t testing.TB, stdout []byte, cause error) []byte {
	t.Helper()
	var sent bytes.Buffer
	_, first := commandstream.Writer(&sent, commandstream.Stdout).Write(stdout)
	_, second := commandstream.Writer(&sent, commandstream.Stderr).Write([]byte("warning"))
	if err := errors.Join(first, second, commandstream.End(&sent, cause)); err != nil {
		t.Fatal(err)
	}
	return sent.Bytes()
}

func receive(data []byte) (stdout, stderr string, err error) {
	var out, errs bytes.Buffer
	err = commandstream.Copy(map[byte]io.Writer{commandstream.Stdout: &out, commandstream.Stderr: &errs}, bytes.NewReader(data))
	return out.String(), errs.String(), err
}

func TestCopyIsExact(t *testing.T) {
	data := bytes.Repeat([]byte{4, 0, 0xff, '\n'}, 30_000)
	if stdout, stderr, err := receive(stream(t, data, nil)); stdout != string(data) || stderr != "warning" || err != nil {
		t.Errorf("got %d bytes, %q, %v", len(stdout), stderr, err)
	}
}

func TestEveryTruncationFails(t *testing.T) {
	whole := stream(t, []byte{4, 0, 0, 0, 0, 0, 0, 0}, nil)
	for n := range whole {
		if _, _, err := receive(whole[:n]); !errors.Is(err, commandstream.ErrBroken) {
			t.Errorf("%d of %d bytes: %v", n, len(whole), err)
		}
	}
}

func TestFailureReachesTheReader(t *testing.T) {
	if _, _, err := receive(stream(t, nil, errors.New("no shim"))); err == nil || err.Error() != "no shim" {
		t.Errorf("got %v", err)
	}
}

func FuzzCopy(f *testing.F) {
	f.Add(stream(f, []byte("data"), nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		if stdout, stderr, _ := receive(data); len(stdout)+len(stderr) > len(data) {
			t.Errorf("%d bytes became %d", len(data), len(stdout)+len(stderr))
		}
	})
}
