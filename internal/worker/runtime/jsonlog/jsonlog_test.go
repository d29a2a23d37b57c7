package jsonlog_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"log":"x\n","stream":"stdout","time":"2026-01-02T03:04:05.6Z"}`))
	f.Add([]byte(`{"log":"\u0000","stream":"stderr","time":"2026-01-02T03:04:05Z"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		e, err := jsonlog.Parse(line)
		if err != nil || e.Time.Year() < 0 || e.Time.Year() > 9999 {
			return
		}
		again, err := jsonlog.Parse(jsonlog.Append(nil, e))
		if err != nil || !bytes.Equal(again.Data, e.Data) || again.Stderr != e.Stderr || !again.Time.Equal(e.Time) {
			t.Fatalf("%q -> %+v -> %+v, %v", line, e, again, err)
		}
	})
}

func FuzzAppend(f *testing.F) {
	f.Add([]byte("hello\n"), true)
	f.Add([]byte("\xff\"\\\x01é"), false)
	f.Fuzz(func(t *testing.T, data []byte, stderr bool) {
		line := jsonlog.Append(nil, jsonlog.Entry{Time: time.Unix(1, 2), Stderr: stderr, Data: data})
		if !json.Valid(line) || bytes.Count(line, []byte("\n")) != 1 {
			t.Fatalf("%q encoded as %q", data, line)
		}
		e, err := jsonlog.Parse(line)
		if err != nil || utf8.Valid(data) && !bytes.Equal(e.Data, data) {
			t.Fatalf("%q came back as %q, %v", data, e.Data, err)
		}
	})
}

func TestSplitterKeepsBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.SampledFrom([]int{8, 40000}).Draw(t, "size")
		chunks := rapid.SliceOf(rapid.SliceOfN(rapid.SampledFrom([]byte("ab\n")), 0, size)).Draw(t, "chunks")
		var s jsonlog.Splitter
		var got []byte
		var pending []jsonlog.Entry // of one chunk: they are used when the chunk was taken, not before
		add := func(e jsonlog.Entry) { pending = append(pending, e) }
		use := func(e jsonlog.Entry) {
			if len(e.Data) == 0 || len(e.Data) > jsonlog.MaxLine || bytes.Contains(e.Data[:len(e.Data)-1], []byte("\n")) {
				t.Fatalf("entry of %d bytes: %.40q", len(e.Data), e.Data)
			}
			got = append(got, e.Data...)
		}
		for _, c := range append(chunks, nil) {
			s.Push(c, time.Unix(0, 0), add)
			if c == nil {
				s.Flush(time.Unix(0, 0), add)
			}
			for _, e := range pending {
				use(e)
			}
			pending = pending[:0]
		}
		if want := bytes.Join(chunks, nil); !bytes.Equal(got, want) {
			t.Fatalf("%d bytes of %d", len(got), len(want))
		}
	})
}

func TestSplitterKeepsCharacters(t *testing.T) {
	for lead := range 4 {
		line := append(bytes.Repeat([]byte("a"), lead), bytes.Repeat([]byte("\U0001F41D"), 9000)...)
		line = append(line, '\n')
		var s jsonlog.Splitter
		var got []byte
		s.Push(line, time.Unix(0, 0), func(e jsonlog.Entry) {
			read, err := jsonlog.Parse(jsonlog.Append(nil, e))
			got = append(got, read.Data...)
			if last := len(got) == len(line); err != nil || read.Partial() == last {
				t.Errorf("entry of %d bytes: partial %t, %v", len(read.Data), read.Partial(), err)
			}
		})
		if !bytes.Equal(got, line) {
			t.Errorf("after %d single bytes: a character is damaged", lead)
		}
	}
}

func write(t *testing.T, w *jsonlog.Writer, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		if err := w.Write(jsonlog.Entry{Time: time.Unix(int64(i), 0), Data: fmt.Appendf(nil, "line %d\n", i)}); err != nil {
			t.Fatal(err)
		}
	}
}

func lines(t *testing.T, path string, opts jsonlog.Options) string {
	t.Helper()
	var b strings.Builder
	err := jsonlog.Read(t.Context(), path, opts, func(e jsonlog.Entry) error { b.Write(e.Data); return nil })
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(strings.TrimSpace(b.String()), "\n", " ")
}

func TestTailOmitsWhatIsWrittenMeanwhile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 1 << 20, MaxFiles: 3})
	if err != nil {
		t.Fatal(err)
	}
	write(t, w, 0, 8)
	got := ""
	err = jsonlog.Read(t.Context(), path, jsonlog.Options{Tail: 2}, func(e jsonlog.Entry) error {
		if got == "" {
			write(t, w, 8, 20)
		}
		got += string(e.Data)
		return nil
	})
	if err != nil || got != "line 6\nline 7\n" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestReadSelects(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 210, MaxFiles: 3})
	if err != nil {
		t.Fatal(err)
	}
	write(t, w, 0, 8) // 67 bytes a line: three files
	for _, c := range []struct {
		name string
		opts jsonlog.Options
		want string
	}{
		{"all", jsonlog.Options{Tail: -1}, "line 0 line 1 line 2 line 3 line 4 line 5 line 6 line 7"},
		{"tail across files", jsonlog.Options{Tail: 4}, "line 4 line 5 line 6 line 7"},
		{"tail 0", jsonlog.Options{Tail: 0}, ""},
		{"since", jsonlog.Options{Tail: -1, Since: time.Unix(6, 0)}, "line 6 line 7"},
		{"until", jsonlog.Options{Tail: -1, Until: time.Unix(1, 0)}, "line 0 line 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if d := cmp.Diff(c.want, lines(t, path, c.opts)); d != "" {
				t.Error(d)
			}
		})
	}
	write(t, w, 8, 11)
	if got := lines(t, path, jsonlog.Options{Tail: -1}); strings.Contains(got, "line 0") || !strings.HasSuffix(got, "line 10") {
		t.Errorf("oldest file was not dropped: %s", got)
	}
}

func TestFollowAcrossRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 4000, MaxFiles: 5})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	got := make(chan string)
	first := make(chan struct{})
	go func() {
		var b strings.Builder
		n := 0
		err := jsonlog.Read(t.Context(), path, jsonlog.Options{Tail: -1, Follow: done}, func(e jsonlog.Entry) error {
			if n == 0 {
				close(first)
			}
			n++
			b.Write(e.Data)
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		got <- b.String()
	}()
	write(t, w, 0, 1)
	<-first
	write(t, w, 1, 90) // one rotation
	close(done)
	var want strings.Builder
	for i := range 90 {
		fmt.Fprintf(&want, "line %d\n", i)
	}
	if d := cmp.Diff(want.String(), <-got); d != "" {
		t.Error(d)
	}
}

// TestReadDuringRotations reads repeatedly while the writer rotates as fast as it can. Every read is a contiguous part
// of the log without duplicates.
func TestReadDuringRotations(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 700, MaxFiles: 4})
	if err != nil {
		t.Fatal(err)
	}
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-end:
				return
			default:
			}
			write(t, w, i, i+1)
		}
	})
	for range 300 {
		last := -1
		err := jsonlog.Read(t.Context(), path, jsonlog.Options{Tail: -1}, func(e jsonlog.Entry) error {
			n := int(e.Time.Unix())
			if last >= 0 && n != last+1 {
				return fmt.Errorf("line %d after line %d", n, last)
			}
			last = n
			return nil
		})
		if err != nil {
			t.Error(err)
			break
		}
	}
	close(end)
	wg.Wait()
}

// A following reader misses no retained line, however often it finds a rotation in progress.
func TestFollowDuringRotations(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 700, MaxFiles: 1000})
	if err != nil {
		t.Fatal(err)
	}
	const n = 1500
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		write(t, w, 0, n)
		close(end)
	})
	want := 0
	err = jsonlog.Read(t.Context(), path, jsonlog.Options{Tail: -1, Follow: end}, func(e jsonlog.Entry) error {
		if got := int(e.Time.Unix()); got != want {
			return fmt.Errorf("line %d instead of %d", got, want)
		}
		want++
		return nil
	})
	if err != nil || want != n {
		t.Errorf("%d lines, %v", want, err)
	}
	wg.Wait()
}

// A missing file in the sequence hides none of the others, and writing continues.
func TestCrashInRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 210, MaxFiles: 4})
	if err != nil {
		t.Fatal(err)
	}
	write(t, w, 0, 8)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	// The state after the writer dies between two renames.
	for _, n := range []string{".2", ".1"} {
		if err := os.Rename(path+n, path+"."+string(n[1]+1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	want := "line 0 line 1 line 2 line 3 line 4 line 5 line 6 line 7"
	if d := cmp.Diff(want, lines(t, path, jsonlog.Options{Tail: -1})); d != "" {
		t.Error(d)
	}
	w, err = jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 210, MaxFiles: 4})
	if err != nil {
		t.Fatal(err)
	}
	write(t, w, 8, 9)
	if d := cmp.Diff(want+" line 8", lines(t, path, jsonlog.Options{Tail: -1})); d != "" {
		t.Error(d)
	}
}

// Lines that did not fit are lost, and later ones are intact.
func TestDiskFull(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root to mount a small file system")
	}
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8k"); err != nil {
		t.Skipf("needs a tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	path := filepath.Join(dir, "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	big := bytes.Repeat([]byte("x"), 3000)
	full := false
	for range 4 {
		full = w.Write(jsonlog.Entry{Data: append(big, '\n')}) != nil || full
	}
	if !full {
		t.Fatal("the disk took everything")
	}
	if err := w.Write(jsonlog.Entry{Data: []byte("small\n")}); err != nil {
		t.Fatal(err)
	}
	want := strings.Repeat(string(big)+" ", 2) + "small"
	if d := cmp.Diff(want, lines(t, path, jsonlog.Options{Tail: -1})); d != "" {
		t.Errorf("%.200s", d)
	}
}

// TestCompressed: rotated files are compressed, and every reader gets what is in them.
func TestCompressed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 2000, MaxFiles: 4, Compress: true, OnError: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	const n = 400
	end, followed := make(chan struct{}), make(chan int)
	go func() {
		next := 0
		err := jsonlog.Read(t.Context(), path, jsonlog.Options{Tail: -1, Follow: end}, func(e jsonlog.Entry) error {
			if got := int(e.Time.Unix()); got < next { // a slow reader may miss lines, but never sees one twice
				return fmt.Errorf("line %d after line %d", got, next-1)
			}
			next = int(e.Time.Unix()) + 1
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		followed <- next
	}()
	write(t, w, 0, n)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	close(end)
	if last := <-followed; last != n {
		t.Errorf("the follower got %d lines", last)
	}
	files, err := filepath.Glob(path + "*")
	if err != nil || len(files) != 4 || files[1] != path+".1.gz" || files[3] != path+".3.gz" {
		t.Errorf("%v, %v", files, err)
	}
	if got := lines(t, path, jsonlog.Options{Tail: 40}); strings.Count(got, "line") != 40 || !strings.HasSuffix(got, " line 399") {
		t.Error(got)
	}
}

// A reader that resumes gets every line once, even from files that were rotated and compressed in the meantime, and is
// notified of lost lines.
func TestResume(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: 2000, MaxFiles: 4, Compress: true})
	if err != nil {
		t.Fatal(err)
	}
	end := make(chan struct{})
	close(end)
	var at jsonlog.Place
	read := func(limit int) (out []int, gaps int) {
		t.Helper()
		enough := errors.New("enough")
		err := jsonlog.Resume(t.Context(), path, at, end, func(e jsonlog.Entry, place jsonlog.Place) error {
			if len(out) == limit {
				return enough
			}
			out, at = append(out, int(e.Time.Unix())), place
			return nil
		}, func() { gaps++ })
		if err != nil && !errors.Is(err, enough) {
			t.Fatal(err)
		}
		return out, gaps
	}
	write(t, w, 0, 10)
	if got, _ := read(4); len(got) != 4 || got[3] != 3 {
		t.Fatal(got)
	}
	write(t, w, 10, 80)
	if got, gaps := read(1000); len(got) != 76 || got[0] != 4 || got[75] != 79 || gaps > 0 {
		t.Errorf("%d gaps, %v", gaps, got)
	}
	if got, gaps := read(1000); len(got) > 0 || gaps > 0 {
		t.Errorf("%d gaps, %v", gaps, got)
	}
	write(t, w, 80, 400)
	if got, gaps := read(1000); gaps != 1 || len(got) == 0 || got[len(got)-1] != 399 {
		t.Errorf("%d gaps, %v", gaps, got)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

// With a buffer, writers do not wait for the disk. What does not fit is dropped and reported.
func TestSlowDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := unix.Mkfifo(path, 0o600); err != nil { // as slow as its reader
		t.Fatal(err)
	}
	disk, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	var told error
	w, err := jsonlog.Open(jsonlog.Config{Path: path, Buffer: 1 << 20, OnError: func(err error) { told = err }})
	if err != nil {
		t.Fatal(err)
	}
	data := append(bytes.Repeat([]byte("x"), 1000), '\n')
	for range 3000 {
		if err := w.Write(jsonlog.Entry{Data: data}); err != nil {
			t.Fatal(err)
		}
	}
	read := make(chan int)
	go func() {
		n := 0
		for lines := bufio.NewScanner(disk); lines.Scan() && lines.Text() != "end"; n++ {
		}
		read <- n
	}()
	if err := w.Close(); err != nil {
		t.Error(err)
	}
	if _, err := disk.WriteString("end\n"); err != nil {
		t.Error(err)
	}
	if n := <-read; n < 1000 || n > 2900 || told == nil || !strings.Contains(told.Error(), "dropped") {
		t.Errorf("%d lines, %v", n, told)
	}
}

func BenchmarkWrite(b *testing.B) {
	w, err := jsonlog.Open(jsonlog.Config{Path: filepath.Join(b.TempDir(), "log")})
	if err != nil {
		b.Fatal(err)
	}
	e := jsonlog.Entry{Time: time.Unix(1, 2), Data: bytes.Repeat([]byte("x"), 120)}
	b.SetBytes(120)
	for b.Loop() {
		if err := w.Write(e); err != nil {
			b.Fatal(err)
		}
	}
}
