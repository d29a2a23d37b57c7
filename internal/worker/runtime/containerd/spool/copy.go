package spool

import (
	"errors"
	"io"
	"syscall"

	"golang.org/x/sys/unix"
)

// A copy begins with smallBuffer. For bulk data it uses largeBuffer and pipes of largePipe bytes.
const smallBuffer, largeBuffer, largePipe = 32 << 10, 256 << 10, 1 << 20

// Copy is like [io.Copy] for the pipes of a process. Once a read fills the buffer, it enlarges the buffer and the
// pipe, so that the programs on both sides wake each other less often.
func Copy(dst io.Writer, src io.Reader) (written int64, _ error) {
	buf := make([]byte, smallBuffer)
	for {
		n, err := src.Read(buf)
		if n > 0 {
			k, err := dst.Write(buf[:n])
			written += int64(k)
			if err != nil {
				return written, err
			}
		}
		if errors.Is(err, io.EOF) {
			return written, nil
		}
		if err != nil {
			return written, err
		}
		if n == len(buf) && n < largeBuffer {
			buf = make([]byte, largeBuffer)
			enlarge(src)
			enlarge(dst)
		}
	}
}

// enlarge enlarges a pipe, if it is one and the kernel allows it.
func enlarge(pipe any) {
	conn, ok := pipe.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _, _ = unix.FcntlInt(fd, unix.F_SETPIPE_SZ, largePipe) }) // only an optimization
	}
}
