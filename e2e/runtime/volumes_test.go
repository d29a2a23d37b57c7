package runtime

import (
	"bufio"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// testVolumeOptions runs services whose volumes are file systems of their own, and whose logs go to a server.
func testVolumeOptions(t *testing.T, s *harness.Swarm, m string) {
	lines := make(chan string, 100)
	var syslog net.Listener
	err := harness.InNetNS(harness.NetNS(s.Node(t, m).PID), func() (err error) {
		syslog, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer syslog.Close()
	go func() {
		for {
			conn, err := syslog.Accept()
			if err != nil {
				return
			}
			for in := bufio.NewScanner(conn); in.Scan(); {
				lines <- in.Text()
			}
		}
	}()
	s.Docker(t, m, "service", "create", "--name", "scratchy", "--no-resolve-image", "--stop-grace-period", "0s",
		"--mount", "type=volume,source=scratch,target=/s,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size=1m",
		"--log-driver", "syslog", "--log-opt", "syslog-address=tcp://"+syslog.Addr().String(), "--log-opt", "tag={{.DaemonName}}",
		"--entrypoint", "sh", testimage.V1, "-c", "busybox df -k /s | busybox tail -n1 | busybox awk '{print $2}'; busybox sleep 1000")
	select {
	case line := <-lines:
		if !strings.HasPrefix(line, "<30>") || !strings.Contains(line, " skep[") || !strings.HasSuffix(line, ": 1024") {
			t.Errorf("syslog got %q", line)
		}
	case <-time.After(20 * time.Second):
		t.Error("syslog got nothing")
	}
	if got := s.Docker(t, m, "service", "logs", "--raw", "scratchy"); got != "1024" {
		t.Errorf("service logs: %q", got)
	}

	dir := filepath.Join(t.TempDir(), "later")
	s.Docker(t, m, "service", "create", "-d", "--name", "patient", "--restart-delay", "0s", "--no-resolve-image", "--stop-grace-period", "0s",
		"--mount", "type=volume,source=later,target=/l,volume-opt=type=none,volume-opt=device="+dir+",volume-opt=o=bind", testimage.V1, "log")
	harness.Eventually(t, 20*time.Second, "the reason why the volume is not mounted", func() error {
		tasks, err := s.Tasks(t, m, "patient")
		if err != nil {
			return err
		}
		if len(tasks) == 0 {
			return errors.New("no task")
		}
		return harness.Contains(tasks[len(tasks)-1].Error, "mount "+dir)
	})
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	s.WantRunning(t, m, "patient", 1, 30*time.Second)

	s.Docker(t, m, "service", "rm", "scratchy", "patient")
	harness.Eventually(t, 20*time.Second, "the removal of the volumes", func() error {
		if out, err := s.TryDocker(t, time.Minute, m, "volume", "rm", "-f", "scratch", "later"); err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	if _, err := os.Stat(dir); err != nil {
		t.Errorf("the directory that was mounted: %v", err)
	}
}
