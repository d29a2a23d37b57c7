package treecopy_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

func need(t *testing.T, programs ...string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	for _, p := range append(programs, "rsync") {
		if _, err := exec.LookPath(p); err != nil {
			t.Skip("needs " + p)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// session is one connection between a sender and a receiver.
type session struct {
	sender *treecopy.Sender
	relay  volumecall.Relay
	group  sync.WaitGroup
	errs   [2]error
	// manifest is that of the last round.
	manifest []byte
}

func connect(t *testing.T, from, to string) *session {
	t.Helper()
	s := &session{sender: treecopy.NewSender(from, func() error { return nil })}
	serve := func(i int, f func(*volumecall.Conn) error) *volumecall.Conn {
		near, far := net.Pipe()
		s.group.Go(func() { s.errs[i] = errors.Join(f(volumecall.New(far)), far.Close()) })
		return volumecall.New(near)
	}
	s.relay.From = serve(0, func(c *volumecall.Conn) error { return s.sender.Serve(t.Context(), c) })
	s.relay.To = serve(1, func(c *volumecall.Conn) error {
		return treecopy.Receive(t.Context(), c, to, 0, treecopy.Hooks{
			Begin:    func() error { return nil },
			Complete: func(manifest treecopy.ManifestFunc) (err error) { s.manifest, err = manifest(); return err },
		})
	})
	t.Cleanup(func() { _ = s.close() })
	return s
}

func (s *session) close() error {
	err := s.relay.Close()
	s.group.Wait()
	return errors.Join(err, s.errs[0], s.errs[1])
}

func (s *session) round(t *testing.T) uint64 {
	t.Helper()
	var n uint64
	err := s.relay.Round(t.Context(), 0, func(bytes uint64) error { n += bytes; return nil })
	if err != nil {
		t.Fatal(err, s.close())
	}
	return n
}

// same lets rsync compare two trees.
func same(t *testing.T, from, to string) {
	t.Helper()
	if diff := shell(t, "/", fmt.Sprintf("rsync -aHAXcni --delete --numeric-ids --modify-window=-1 %s/ %s/", from, to)); diff != "" {
		t.Fatalf("the copy differs:\n%s", diff)
	}
}

func TestEveryKindOfFile(t *testing.T) {
	need(t, "setfacl", "setfattr")
	from, to := t.TempDir(), t.TempDir()
	shell(t, from, `
		chown 999:998 .; chmod 2750 .
		mkdir -p a/b/c empty acl; head -c 3500000 /dev/urandom > a/big; : > a/none; echo x > $'new\nline'; echo x > $'\xff\xfe'
		truncate -s 1T sparse; echo end | dd of=sparse bs=1 seek=5000000 conv=notrunc status=none
		ln a/big empty-hard; ln a/big z; ln -s /etc/passwd absolute; ln -s missing dangling; ln -P dangling dangling2; chown -h 5:6 dangling
		mkfifo fifo; mknod null c 1 3; mknod disk b 7 0
		echo x > setuid; chown 7 setuid; chmod 4755 setuid; echo x > caps
		setfattr -n security.capability -v 0x0100000200040000000000000000000000000000 caps
		setfattr -n user.note -v hello a/big; setfattr -n trusted.overlay.opaque -v y empty; setfattr -h -n trusted.x -v 1 absolute
		echo x > acl/before; setfacl -d -m u:5:rwx acl; echo x > acl/after; setfacl -m g:9:r a/none
		touch -h -d '1965-02-03 04:05:06.789' a/none absolute a/b`)
	must(t, unix.Mknod(filepath.Join(from, "socket"), unix.S_IFSOCK|0o660, 0))
	s := connect(t, from, to)
	if n := s.round(t); n > 3600000 {
		t.Errorf("sent %d bytes, which includes holes or a hard link", n)
	}
	var st syscall.Stat_t
	if must(t, syscall.Stat(filepath.Join(to, "sparse"), &st)); st.Size != 1<<40 || st.Blocks*512 > 64<<10 {
		t.Errorf("the sparse file has the size %d and uses %d bytes", st.Size, st.Blocks*512)
	}
	shell(t, from, "truncate -s 9000000 sparse")
	s.round(t)
	same(t, from, to)

	shell(t, from, `
		printf changed | dd of=a/big bs=1 seek=1100000 conv=notrunc status=none; fallocate -p -o 2097152 -l 1048576 a/big
		rm z; echo alone > z; rm -r a/b; ln -s ../acl a/b; rm fifo; mkdir fifo; echo x > fifo/before; ln -sf other dangling
		setfacl -k acl; echo x > acl/later; setfattr -x user.note a/big; ln caps 0first`)
	if n := s.round(t); n > volumecall.BlockSize+100 {
		t.Errorf("sent %d bytes for one changed block", n)
	}
	same(t, from, to)
	s.wantDamage(t, to)
	must(t, s.close())
	if n := connect(t, from, to).round(t); n != 0 {
		t.Errorf("a new connection sent %d bytes again", n)
	}
	same(t, from, to)
}

// A write to a dirty mapped page changes none of the file's times.
func TestWritesThroughMmap(t *testing.T) {
	need(t)
	from, to := t.TempDir(), t.TempDir()
	shell(t, from, "head -c 8192 /dev/zero > db; head -c 3000000 /dev/zero > a")
	f, err := os.OpenFile(filepath.Join(from, "db"), os.O_RDWR, 0)
	must(t, err)
	page, err := unix.Mmap(int(f.Fd()), 0, 8192, unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, errors.Join(err, f.Close()))
	defer func() { must(t, unix.Munmap(page)) }()

	s := connect(t, from, to)
	var once sync.Once
	err = s.relay.Round(t.Context(), 0, func(bytes uint64) error {
		once.Do(func() { page[0] = 1 }) // after the checkpoint, while the sender is still at the file a
		if bytes == uint64(len(page)) { // it has read db, and the receiver's sync has not cleaned the page yet
			page[0] = 2
		}
		return nil
	})
	must(t, err)
	s.round(t)
	same(t, from, to)
}

// change makes one random change in a tree. Many fail, which does not matter.
func change(r *rand.Rand, root *os.Root) {
	name := func() string {
		var parts []string
		for range 1 + r.IntN(3) {
			parts = append(parts, string(rune('a'+r.IntN(3))))
		}
		return strings.Join(parts, "/")
	}
	switch r.IntN(10) {
	case 0:
		_ = root.RemoveAll(name())
	case 1, 2:
		_ = root.MkdirAll(name(), 0o755)
	case 3:
		_ = root.Rename(name(), name())
	case 4:
		_ = root.Link(name(), name())
	case 5:
		_ = root.Symlink(name(), name())
	default:
		f, err := root.OpenFile(name(), os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return
		}
		switch at := r.Int64N(3 << 20); r.IntN(4) {
		case 0:
			_ = f.Truncate(at)
		case 1:
			_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, r.Int64N(2<<20))
		default:
			_, _ = f.WriteAt(fmt.Append(nil, r.Uint64()), at)
		}
		_ = f.Close()
	}
}

// Whatever happens during earlier rounds, and wherever they are interrupted, a round without writers makes an exact copy.
func TestRandomChanges(t *testing.T) {
	need(t)
	for seed := range uint64(12) {
		from, to, r := t.TempDir(), t.TempDir(), rand.New(rand.NewPCG(seed, 0))
		root, err := os.OpenRoot(from)
		must(t, err)
		s := connect(t, from, to)
		for range 5 {
			for range 25 {
				change(r, root)
			}
			interrupt := errors.New("interrupted")
			err := s.relay.Round(t.Context(), 0, func(uint64) error {
				for range 5 {
					change(r, root)
				}
				if r.IntN(15) == 0 {
					return interrupt
				}
				return nil
			})
			if errors.Is(err, interrupt) {
				_ = s.close()
				s = connect(t, from, to)
			} else if err != nil {
				t.Fatal(seed, err, s.close())
			}
		}
		s.round(t)
		same(t, from, to)
		s.wantDamage(t, to)
		must(t, root.Close())
	}
}

// The sender may be a compromised node.
func TestReceiverStaysInItsDirectory(t *testing.T) {
	need(t)
	outside := t.TempDir()
	shell(t, outside, "echo secret > file")
	put := func(path string, a *skepv1.TreeAttributes) *skepv1.TreeMessage {
		return &skepv1.TreeMessage{Type: skepv1.TreeMessage_ENTRY, Path: []byte(path), Attributes: a, Replace: true}
	}
	regular := &skepv1.TreeAttributes{Mode: unix.S_IFREG | 0o644, Size: 1}
	link := put("link", &skepv1.TreeAttributes{Mode: unix.S_IFLNK, Target: []byte(outside)})
	for name, messages := range map[string][]*skepv1.TreeMessage{
		"absolute":       {put(outside+"/file", regular)},
		"parent":         {put("../"+filepath.Base(outside)+"/file", regular)},
		"two dots":       {put("..", regular)},
		"root":           {put(".", regular)},
		"symbolic link":  {link, put("link/file", regular)},
		"hard link":      {link, put("hard", &skepv1.TreeAttributes{Link: []byte("link/file")})},
		"type":           {link, {Type: skepv1.TreeMessage_ENTRY, Path: []byte("link"), Attributes: regular}},
		"block":          {put("a", regular), {Type: skepv1.TreeMessage_BLOCK, Block: 1 << 60}},
		"extents":        {put("a", regular), {Type: skepv1.TreeMessage_BLOCK, Extents: []uint32{1 << 31, 1 << 31}}},
		"block, no file": {{Type: skepv1.TreeMessage_BLOCK}},
	} {
		s := connect(t, t.TempDir(), t.TempDir())
		for m := new(skepv1.TreeMessage); m.GetType() != skepv1.TreeMessage_END; {
			must(t, s.relay.To.Receive(m))
		}
		for _, m := range messages {
			must(t, s.relay.To.Send(m))
		}
		if s.close() == nil {
			t.Errorf("%s: accepted", name)
		}
		if got := shell(t, outside, "ls; cat file; stat -c %h file"); got != "file\nsecret\n1\n" {
			t.Fatalf("%s: the directory outside has changed: %q", name, got)
		}
	}
}
