package connlimit

import (
	"net"
	"testing"
	"time"
)

func TestPoolClosesTheOldest(t *testing.T) {
	p := NewPool(2)
	ends := make([]net.Conn, 4)
	leave := make([]func(), 4)
	for i := range ends {
		var mine net.Conn
		ends[i], mine = net.Pipe()
		defer ends[i].Close()
		defer mine.Close()
		leave[i] = p.Add(mine)
		if i == 1 {
			leave[1]()
			leave[1]()
		}
	}
	// 1 has left, so 0 was the oldest of three.
	for i, want := range []bool{true, false, false, false} {
		_ = ends[i].SetReadDeadline(time.Now().Add(10 * time.Millisecond))
		_, err := ends[i].Read(make([]byte, 1))
		if closed := err != nil && err.Error() == "EOF"; closed != want {
			t.Errorf("connection %d: %v", i, err)
		}
	}
	leave[0]()
	if p.Len() != 2 {
		t.Errorf("%d are left", p.Len())
	}
}
