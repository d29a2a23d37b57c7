package shim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// sealed holds immutable in-memory copies of the OCI runtime. crun and runc insist on running from such a
// copy, since a container could otherwise reach the binary. Without one, they create it for every command and
// re-execute themselves from it.
//
// The copy also keeps AppArmor 4 from attaching its profile for crun. With no-new-privileges, the container's profile
// would be stacked on that one, and deny signals between the container's processes.
//
// A runtime that is uninstalled stays usable for the containers that it has created, which no other runtime can manage.
type sealed struct {
	mu       sync.Mutex
	programs map[string]sealedProgram // by path
}

type sealedProgram struct {
	is   os.FileInfo // the file when it was copied
	copy *os.File    // nil if it runs from its file
	file *os.File    // the file, if there is no copy; may be nil
}

// use has cmd run the copy of its program. Without a copy, it runs the file, also after that was removed.
func (s *sealed) use(cmd *exec.Cmd) {
	is, err := os.Stat(cmd.Path)
	removed := err != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.programs[cmd.Path]
	if !removed && (!ok || !os.SameFile(p.is, is) || p.is.Size() != is.Size() || !p.is.ModTime().Equal(is.ModTime())) {
		// The copy of a file that was replaced stays open: a command may be about to run it.
		p = sealedProgram{is: is}
		p.copy, err = sealProgram(cmd.Path)
		if err != nil {
			p.copy = nil
			p.file, _ = os.Open(cmd.Path) // starting the command will report the error
		}
		if s.programs == nil {
			s.programs = map[string]sealedProgram{}
		}
		s.programs[cmd.Path] = p
	}
	from := p.copy
	if from == nil && removed {
		from = p.file
	}
	if from != nil {
		cmd.Path = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), from.Fd())
	}
}

// programSeals are those that crun and runc look for.
const programSeals = unix.F_SEAL_SEAL | unix.F_SEAL_SHRINK | unix.F_SEAL_GROW | unix.F_SEAL_WRITE

var errNotSealable = errors.New("the program cannot run from a copy")

// sealProgram copies a program.
func sealProgram(path string) (_ *os.File, err error) {
	if _, err := os.Stat("/sys/fs/selinux/enforce"); err == nil {
		return nil, errNotSealable // SELinux goes by the label of the file
	}
	from, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer from.Close() //nolint:errcheck // read-only
	magic := make([]byte, 4)
	if _, err := io.ReadFull(from, magic); err != nil || !bytes.Equal(magic, []byte("\x7fELF")) {
		return nil, errNotSealable // a script's interpreter would not find it
	}
	name := filepath.Base(path)
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING|unix.MFD_EXEC)
	if errors.Is(err, unix.EINVAL) { // a kernel before 6.3
		fd, err = unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	}
	if err != nil {
		return nil, err
	}
	to := os.NewFile(uintptr(fd), name)
	defer func() {
		if err != nil {
			_ = to.Close() // of no use
		}
	}()
	if _, err := to.Write(magic); err != nil {
		return nil, err
	}
	if _, err := io.Copy(to, from); err != nil {
		return nil, err
	}
	_, err = unix.FcntlInt(to.Fd(), unix.F_ADD_SEALS, programSeals)
	return to, err
}
