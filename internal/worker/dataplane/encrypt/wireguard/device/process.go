package device

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	wgdevice "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"

	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/process"
)

const (
	// Command is the first argument of a program that runs ServeArgs.
	Command = "wireguard"
	// Link is the name of the device in its namespace.
	Link = "wg0"
	// callTimeout bounds one exchange with a process.
	callTimeout = 10 * time.Second
)

// Serving holds the parameters of a userspace device's process.
type Serving struct {
	// Namespace is the path of the network namespace of the link.
	Namespace string
	// Socket is where it is programmed.
	Socket string
	// MTU is the link's.
	MTU int
}

// args are the arguments from which ServeArgs makes a Serving again.
func (s Serving) args() []string { return []string{s.Namespace, s.Socket, strconv.Itoa(s.MTU)} }

// ServeArgs is Serve with the arguments that Start gives to the program.
func ServeArgs(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("expected arguments: NAMESPACE SOCKET MTU")
	}
	mtu, err := strconv.Atoi(args[2])
	if err != nil {
		return fmt.Errorf("MTU: %w", err)
	}
	return Serve(ctx, Serving{Namespace: args[0], Socket: args[1], MTU: mtu})
}

// Serve runs a userspace device, with its UDP socket in the calling process's network namespace, until ctx is done or
// the link or control socket is removed. Deleting a node's files therefore also stops its devices.
func Serve(ctx context.Context, s Serving) error {
	link, err := makeLink(s)
	if err != nil {
		return err
	}
	d := wgdevice.NewDevice(link, conn.NewDefaultBind(),
		&wgdevice.Logger{Verbosef: wgdevice.DiscardLogf, Errorf: complaints(os.Stderr, logged)})
	defer d.Close()
	if err := d.Up(); err != nil {
		return fmt.Errorf("open UDP socket: %w", err)
	}
	listen, err := detached.Listen(s.Socket)
	if err != nil {
		return err
	}
	defer listen.Close() //nolint:errcheck // the process ends
	go func() {
		for {
			c, err := listen.Accept()
			if err != nil {
				return
			}
			go d.IpcHandle(c)
		}
	}()
	removed, err := detached.Removed(ctx, s.Socket)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-d.Wait():
		return errors.New("the link is gone")
	case <-removed:
		return nil
	}
}

// logged limits the lines that a device may log: one that cannot reach a peer would log forever, and its log is not
// rotated.
const logged = 1000

// complaints returns a logging function that writes only the first left lines.
func complaints(w io.Writer, left int64) func(format string, args ...any) {
	var count atomic.Int64
	return func(format string, args ...any) {
		if n := count.Add(1); n <= left {
			fmt.Fprintf(w, time.Now().UTC().Format(time.RFC3339)+" "+format+"\n", args...) //nolint:errcheck // there is no caller to report it to
		}
	}
}

// makeLink creates the TUN link in its namespace. The thread then returns to its original namespace, because other
// programs identify a process's namespace by that of its main thread.
func makeLink(s Serving) (link tun.Device, err error) {
	runtime.LockOSThread()
	own, err := netns.Get()
	if err != nil {
		return nil, fmt.Errorf("make link: %w", err)
	}
	defer own.Close() //nolint:errcheck // a read-only descriptor
	ns, err := netns.GetFromPath(s.Namespace)
	if err != nil {
		return nil, fmt.Errorf("make link in %s: %w", s.Namespace, err)
	}
	defer ns.Close() //nolint:errcheck // a read-only descriptor
	if err := netns.Set(ns); err != nil {
		return nil, fmt.Errorf("make link in %s: %w", s.Namespace, err)
	}
	link, err = tun.CreateTUN(Link, s.MTU)
	if err == nil {
		link, err = newForeignLink(link)
	}
	if back := netns.Set(own); back != nil {
		return nil, fmt.Errorf("leave %s: %w", s.Namespace, errors.Join(err, back))
	}
	runtime.UnlockOSThread()
	if err != nil {
		return nil, fmt.Errorf("make link in %s: %w", s.Namespace, err)
	}
	return link, nil
}

// foreignLink is a link in another namespace than its process's.
type foreignLink struct {
	tun.Device

	h      *netlink.Handle
	events chan tun.Event
}

// newForeignLink wraps a link of the calling thread's namespace in a distant.
func newForeignLink(link tun.Device) (tun.Device, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(err, link.Close())
	}
	d := &foreignLink{link, h, make(chan tun.Event)}
	go func() {
		defer close(d.events)
		for e := range link.Events() {
			if e&tun.EventMTUUpdate != 0 {
				d.events <- tun.EventMTUUpdate
			}
		}
	}()
	return d, nil
}

// Events omits link up and down events: the device is up as long as its process runs. Otherwise the up event would
// arrive after the first peers were added, and the device would start no handshake with them.
func (d *foreignLink) Events() <-chan tun.Event { return d.events }

// MTU reads the MTU in the link's namespace. The default implementation looks in the process's namespace, finds no
// link, and falls back to a default that makes full-size packets too large.
func (d *foreignLink) MTU() (int, error) {
	link, err := d.h.LinkByName(Link)
	if err != nil {
		return 0, fmt.Errorf("find link: %w", err)
	}
	return link.Attrs().MTU, nil
}

// Process is a userspace device.
type Process struct{ socket string }

// Find returns the device that is programmed at socket, if one runs.
func Find(socket string) (*Process, bool) {
	c, err := detached.Dial(socket)
	if err != nil {
		return nil, false
	}
	_ = c.Close()
	return &Process{socket}, true
}

// Start runs program, with the arguments for ServeArgs appended, in the namespace host, where its UDP socket will be.
// It returns once the device can be configured. The output goes to the file log.
func Start(ctx context.Context, program []string, host netns.NsHandle, s Serving, log string) (*Process, error) {
	c, err := detached.Start(ctx, process.Command{
		Path: program[0], Args: append(program[1:len(program):len(program)], s.args()...), Dir: "/", Log: log,
		Enter: func() error { return netns.Set(host) },
	}, s.Socket)
	if err != nil {
		return nil, fmt.Errorf("start userspace WireGuard: %w", err)
	}
	return &Process{s.Socket}, c.Close()
}

// Watch calls ended once, on a goroutine, when the device's process ends or the returned
// function is called.
func (p *Process) Watch(ended func()) (stop func(), err error) {
	c, err := detached.Dial(p.socket)
	if err != nil {
		return nil, fmt.Errorf("reach userspace WireGuard: %w", err)
	}
	go func() {
		_, _ = io.Copy(io.Discard, c) // the device sends nothing unprompted; wait for EOF
		_ = c.Close()
		ended()
	}()
	return func() { _ = c.Close() }, nil
}

// exchange sends a request and hands the answer to read.
func (p *Process) exchange(request string, read func(io.Reader) error) error {
	c, err := detached.Dial(p.socket)
	if err != nil {
		return fmt.Errorf("reach userspace WireGuard: %w", err)
	}
	defer c.Close() //nolint:errcheck // one exchange per connection
	if err := c.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, request); err != nil {
		return fmt.Errorf("program userspace WireGuard: %w", err)
	}
	return read(c)
}

// Read returns the device's configuration.
func (p *Process) Read() (c Config, err error) {
	err = p.exchange("get=1\n\n", func(r io.Reader) (err error) { c, err = parse(r); return err })
	return c, err
}

// Write makes changes.
func (p *Process) Write(c Changes) error {
	return p.exchange(encode(c), func(r io.Reader) error {
		line, err := bufio.NewReader(r).ReadString('\n')
		if err != nil {
			return fmt.Errorf("program userspace WireGuard: %w", err)
		}
		if value := strings.TrimSuffix(strings.TrimPrefix(line, "errno="), "\n"); value != "0" {
			return fmt.Errorf("program userspace WireGuard: %w", errno(value))
		}
		return nil
	})
}

// Close ends the device and waits until it is gone.
func (p *Process) Close(ctx context.Context) error {
	if err := detached.End(ctx, p.socket); err != nil {
		return fmt.Errorf("stop userspace WireGuard: %w", err)
	}
	return nil
}
