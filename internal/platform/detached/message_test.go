package detached

import (
	"encoding/binary"
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// pair returns both ends of a connection.
func pair(t testing.TB) (a, b *net.UnixConn) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	var ends [2]*net.UnixConn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "end")
		c, err := net.FileConn(f)
		_ = f.Close()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		ends[i] = c.(*net.UnixConn)
	}
	return ends[0], ends[1]
}

func TestMessagesCarryFiles(t *testing.T) {
	a, b := pair(t)
	sent, err := unix.Open(t.TempDir(), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := Send(a, "hello", sent); err != nil {
		t.Fatal(err)
	}
	var message string
	files, err := Receive(b, &message)
	if err != nil || message != "hello" || len(files) != 1 {
		t.Fatalf("%q with %d files, %v", message, len(files), err)
	}
	var want, got unix.Stat_t
	if unix.Fstat(sent, &want) != nil || unix.Fstat(files[0], &got) != nil || want.Ino != got.Ino {
		t.Error("another file came than was sent")
	}
	if err := CloseAll(append(files, sent)); err != nil {
		t.Error(err)
	}
}

// Any input yields a message or an error.
func FuzzReceive(f *testing.F) {
	f.Add([]byte(`{"ID":1,"Tell":true}`), uint32(20))
	f.Add([]byte(`{"Names":{"Complete":true}}`), uint32(3))
	f.Add([]byte(`{`), uint32(1))
	f.Add([]byte{}, uint32(0))
	f.Fuzz(func(t *testing.T, body []byte, size uint32) {
		if size > 1<<20 && size <= MaxMessage {
			return // it would only wait for more
		}
		a, b := pair(t)
		if _, err := a.Write(append(binary.BigEndian.AppendUint32(nil, size), body...)); err != nil {
			t.Fatal(err)
		}
		_ = a.Close()
		var r any
		if files, err := Receive(b, &r); err != nil && len(files) > 0 {
			t.Errorf("%v, and %d sockets", err, len(files))
		}
	})
}
