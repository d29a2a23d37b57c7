package storage

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/e2e/harness"
)

// The test in this file measures the figures of `make bench-storage`. bench/features.md describes the method.

// benchWriter notes the time 20 times a second, and changes the beginning of each large file.
const benchWriter = `trap exit TERM
while :; do
	read now idle </proc/uptime
	echo $now >>/data/beats
	for f in /data/large/*; do [ -f $f ] && echo $now 1<>$f; done
	busybox usleep 50000
done`

func TestBenchMove(t *testing.T) {
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("run by make bench-storage")
	}
	runs, err := strconv.Atoi(cmp.Or(os.Getenv("SKEP_BENCH_RUNS"), "5"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name        string
		files, size int
		// link limits what each node sends; without it the CPU is the limit.
		link string
	}{{"large", 4, 250_000_000, ""}, {"large", 4, 250_000_000, "1gbit"}, {"small", 50_000, 4000, ""}} {
		t.Run(strings.TrimSpace(c.name+" "+c.link), func(t *testing.T) {
			b := &moveBench{Swarm: harness.NewSwarm(t, 1, 2), dir: t.TempDir(), figures: map[string][]float64{}}
			b.LoadImages(t)
			b.CreateService(t, "m1", "db", []string{
				"--quiet", "--label", "skep.stay=true", "--constraint", "node.role==worker", "--mount", "source=data,target=/data",
				"--entrypoint", "sh",
			}, "-c", benchWriter)
			b.locate(t)
			writeRandomFiles(t, filepath.Join(b.data, c.name), c.files, c.size)
			if c.link != "" {
				b.limitLinks(t, c.link)
			}
			contestants := append(b.serveRsync(t, c.name == "large"), b.move)
			for run := range runs {
				for i := range contestants {
					syscall.Sync()
					time.Sleep(3 * time.Second) // the data has not just been written
					b.add(t, "load average", firstNumber(t, "/proc/loadavg"))
					contestants[(run+i)%len(contestants)](t)
				}
			}
			b.report(t, float64(c.files*c.size)/1e6)
		})
	}
}

type moveBench struct {
	*harness.Swarm

	dir string
	// node has the volume, in the directory data.
	node, data string
	figures    map[string][]float64
}

const (
	firstCopy   = "first copy of the move, s"
	rsyncDaemon = "rsync's daemon, s"
	rsyncSSH    = "rsync over ssh, s"
	idleWrite   = "a write to raft before the move, ms"
	busyWrite   = "a write to raft during the first copy, ms"
)

func (b *moveBench) add(t *testing.T, what string, value float64) {
	t.Helper()
	t.Logf("%s: %.2f", what, value)
	b.figures[what] = append(b.figures[what], value)
}

func (b *moveBench) report(t *testing.T, megabytes float64) {
	t.Helper()
	medians := map[string]float64{}
	for what, values := range b.figures {
		slices.Sort(values)
		medians[what] = values[len(values)/2]
		t.Logf("%s: median %.2f, from %.2f to %.2f", what, medians[what], values[0], values[len(values)-1])
	}
	t.Logf("the first copy has %.0f MB/s: %.2f of the rate of rsync's daemon",
		megabytes/medians[firstCopy], medians[rsyncDaemon]/medians[firstCopy])
	if ssh, ok := medians[rsyncSSH]; ok {
		t.Logf("it has %.2f of the rate of rsync over ssh", ssh/medians[firstCopy])
	}
}

func (b *moveBench) limitLinks(t *testing.T, rate string) {
	t.Helper()
	for _, node := range []string{"m1", "w1", "w2"} {
		harness.Run(t, "nsenter", "--net="+harness.NetNS(b.Node(t, node).PID),
			"tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "1mb", "latency", "50ms")
	}
}

func (b *moveBench) locate(t *testing.T) {
	t.Helper()
	b.node = b.WantRunning(t, "m1", "db", 1, time.Minute)[0].Node
	b.data = b.Docker(t, b.node, "volume", "inspect", "--format", "{{.Mountpoint}}", "data")
}

// writeLatency creates a config every 100 ms until done is ready, and returns the median time of that in milliseconds.
func (b *moveBench) writeLatency(t *testing.T, done <-chan time.Time) float64 {
	t.Helper()
	c, err := client.New(client.WithHost("unix://" + b.Node(t, "m1").Socket))
	var times []float64
	for err == nil {
		spec, began := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprint("c", rand.Uint64())}, Data: []byte("x")}, time.Now()
		_, err = c.ConfigCreate(t.Context(), client.ConfigCreateOptions{Spec: spec})
		times = append(times, 1000*time.Since(began).Seconds())
		select {
		case <-done:
			slices.Sort(times)
			return times[len(times)/2]
		case <-time.After(100 * time.Millisecond):
		}
	}
	t.Error(err)
	return 0
}

// move moves the volume to the other worker.
func (b *moveBench) move(t *testing.T) {
	t.Helper()
	from, to := b.node, map[string]string{"w1": "w2", "w2": "w1"}[b.node]
	volumes := strings.Replace(filepath.Dir(filepath.Dir(b.data)), b.Node(t, from).Dir, b.Node(t, to).Dir, 1)
	b.add(t, idleWrite, b.writeLatency(t, time.After(time.Second)))
	copied, latency := make(chan time.Time), make(chan float64)
	uptime, began := firstNumber(t, "/proc/uptime"), time.Now()
	go func() { latency <- b.writeLatency(t, copied) }()
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+b.Node(t, "m1").Socket, "volume", "move", "data", "--to", to, "--rate", "100GB", "-d")
	// The new copy gets its ID when a round is verified and on disk.
	for {
		hidden, _ := filepath.Glob(volumes + "/.transfers/*/new/data/id") // the pattern is valid
		if _, err := os.Stat(volumes + "/data/id"); err == nil || len(hidden) > 0 {
			break
		}
		if time.Since(began) > 5*time.Minute {
			t.Fatal("the first copy has not ended")
		}
		time.Sleep(10 * time.Millisecond)
	}
	b.add(t, firstCopy, time.Since(began).Seconds())
	close(copied)
	b.add(t, busyWrite, <-latency)
	var gap, resumed float64
	harness.Eventually(t, 2*time.Minute, "the writer runs on "+to, func() error {
		text, err := os.ReadFile(volumes + "/data/_data/beats")
		if err != nil {
			return err
		}
		last := uptime
		for field := range strings.FieldsSeq(string(text)) {
			if at, _ := strconv.ParseFloat(field, 64); at > last {
				if at-last > gap {
					gap, resumed = at-last, at
				}
				last = at
			}
		}
		if _, err := os.Stat(b.data); err == nil || firstNumber(t, "/proc/uptime")-last > 0.1 {
			return errors.New("no recent write")
		}
		return nil
	})
	b.add(t, "downtime, s", gap)
	b.add(t, "whole move, s", resumed-uptime)
	b.locate(t)
}

// serveRsync starts rsync's daemon, and sshd if it is installed, in the network namespace of w2. It returns a function for
// each that copies the volume there from the namespace of w1.
func (b *moveBench) serveRsync(t *testing.T, removeCopies bool) []func(*testing.T) {
	t.Helper()
	addr, count := b.Node(t, "w2").Addr, 0
	contestant := func(what, destination string, flags ...string) func(*testing.T) {
		return func(t *testing.T) {
			t.Helper()
			count++
			name, began := "copy"+strconv.Itoa(count), time.Now()
			args := slices.Concat([]string{"--net=" + harness.NetNS(b.Node(t, "w1").PID), "rsync", "-aHAXS"}, flags,
				[]string{b.data + "/", destination + "/" + name})
			if out, err := harness.Try(t, 5*time.Minute, "nsenter", args...); err != nil {
				t.Fatalf("rsync: %v\n%s", err, out)
			}
			harness.Run(t, "sync", "--file-system", b.dir)
			b.add(t, what, time.Since(began).Seconds())
			if removeCopies { // ext4 creates files slowly after many were deleted
				harness.Run(t, "rm", "-r", filepath.Join(b.dir, name))
			}
		}
	}
	config := b.write(t, "rsyncd.conf", "uid = 0\ngid = 0\nreverse lookup = no\nlog file = /dev/null\n[copies]\nread only = no\npath = "+b.dir)
	b.serve(t, addr+":873", "rsync", "--daemon", "--no-detach", "--address", addr, "--config", config)
	list := []func(*testing.T){contestant(rsyncDaemon, "rsync://"+addr+"/copies")}
	sshd, err := exec.LookPath("sshd")
	if err != nil {
		t.Log("rsync over ssh is not measured: it needs sshd")
		return list
	}
	key := filepath.Join(b.dir, "key")
	harness.Run(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	hosts := b.write(t, "known_hosts", addr+" "+harness.Run(t, "cat", key+".pub"))
	config = b.write(t, "sshd_config", fmt.Sprintf("ListenAddress %s\nHostKey %s\nAuthorizedKeysFile %[2]s.pub\nStrictModes no\n"+
		"AuthenticationMethods publickey\nPidFile none", addr, key))
	const script = `mount -t tmpfs none /run && mkdir /run/sshd && exec "$0" -D -f "$1"`
	b.serve(t, addr+":22", "unshare", "--mount", "sh", "-c", script, sshd, config)
	// The cipher is that of Skep's TLS, and faster than the default of ssh.
	return append(list, contestant(rsyncSSH, addr+":"+b.dir, "-e",
		"ssh -F none -c aes128-gcm@openssh.com -o BatchMode=yes -o IdentitiesOnly=yes -o UserKnownHostsFile="+hosts+" -i "+key))
}

func (b *moveBench) write(t *testing.T, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(b.dir, name)
	if err := os.WriteFile(path, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// serve runs a server in the network namespace of w2 until the test ends, and waits until it listens.
func (b *moveBench) serve(t *testing.T, addr string, command ...string) {
	t.Helper()
	netns := harness.NetNS(b.Node(t, "w2").PID)
	cmd := exec.CommandContext(t.Context(), "nsenter", append([]string{"--net=" + netns}, command...)...)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	harness.Eventually(t, 10*time.Second, "a server listens on "+addr, func() error {
		return harness.InNetNS(netns, func() error {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	})
}

// writeRandomFiles writes files into a directory, and those after the first hundred into subdirectories of a hundred.
func writeRandomFiles(t *testing.T, dir string, files, size int) {
	t.Helper()
	random, data := rand.NewChaCha8([32]byte{}), make([]byte, size)
	for i := range files {
		parent := dir
		if i >= 100 {
			parent = filepath.Join(dir, "d"+strconv.Itoa(i/100))
		}
		_, _ = random.Read(data) // it does not fail
		if err := errors.Join(os.MkdirAll(parent, 0o755), os.WriteFile(filepath.Join(parent, strconv.Itoa(i)), data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func firstNumber(t *testing.T, path string) (number float64) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		_, err = fmt.Sscan(string(text), &number)
	}
	if err != nil {
		t.Fatal(err)
	}
	return number
}
