package git

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestWebAppFromGit releases examples/webapp by pushes, under a visitor's requests and with the default interval.
func TestWebAppFromGit(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	w := harness.NewSwarm(t, 1, 1).NewWebApp(t)
	f := newForge(t, w.Example, w.Visitor)
	url, credentials := f.ServeHTTPS(t)
	messages := f.notifications(t, "webapp")
	f.Push(t, "First")
	f.Sh(t, strings.Replace(f.Commands(t, "examples/webapp/README.md", "Deploying"), "skep deploy",
		"skep allow builds --stack webapp; skep git add webapp "+url+credentials, 1))
	const home = "https://webapp.localhost/"
	w.WantPage(t, home, `"release":"1"`)
	w.WithoutFailures(t, func() {
		f.Sh(t, `sed -i 's/^RELEASE = .*/RELEASE = "2"/' app.py`)
		second, pushed := f.Push(t, "Second"), time.Now()
		f.await(t, "m1", "webapp", "deploying "+second)
		if took := time.Since(pushed); took > 70*time.Second {
			t.Errorf("the deployment began after %s", took)
		}
		f.await(t, "m1", "webapp", second+" Second (Test Author): deployed")
		f.Sh(t, `echo 'raise KeyError("DATABASE")' >>app.py`)
		bad := f.Push(t, "Bad")
		f.WantFailure(t, "skep git sync webapp", "KeyError", "rolled back: webapp_cleanup, webapp_web, webapp_worker; not")
		f.await(t, "m1", "webapp", second+" Second", "commit "+bad+" failed")
		for deadline, text := time.After(3*time.Minute), ""; !strings.Contains(text, bad+" Bad, by Test Author: rolled back"); {
			select {
			case text = <-messages:
			case <-deadline:
				t.Fatal("no notification names the commit")
			}
		}
	}, home)
	w.WantPage(t, home, `"release":"2"`)
}

// TestHookAndSOPS runs the commands of the manual for a git server's hook and for encrypted secrets.
func TestHookAndSOPS(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	tools, _ := filepath.Abs("../../bin/sops/bin")
	if _, err := os.Stat(tools); err != nil {
		t.Skip("needs SOPS from conda-forge")
	}
	const page = "docs/use/git.md"
	f := emptyForge(t, 1)
	f.Write(t, "compose.yaml", fmt.Sprintf(application, "environment: PASSWORD"), "Dockerfile", "FROM IMAGE\n")
	sops := f.Commands(t, "docs/use/variables.md", "Secrets from SOPS or a password manager")
	f.Want(t, fmt.Sprintf(`export PATH=%s:$PATH SOPS_AGE_KEY_FILE=%s/age.key; age-keygen -o $SOPS_AGE_KEY_FILE; echo PASSWORD=s3cret >secrets.env
		sops --encrypt --in-place --age $(age-keygen -y $SOPS_AGE_KEY_FILE) secrets.env; grep -c ENC secrets.env
		%s; skep exec shop_web cat /run/secrets/password`, tools, f.ServerDir, sops),
		"stored PASSWORD", "s3cret")
	url, credentials := f.ServeHTTPS(t)
	f.Push(t, "First")
	f.Sh(t, "skep allow builds --stack shop; skep git add shop --every 24h "+url+credentials)
	f.asUser(t, "shop", "--role operator --stack shop")
	f.Sh(t, "cd "+f.ServerDir+"/shop.git\n"+f.Commands(t, page, "Deploying at once"))
	f.Want(t, fmt.Sprintf("git commit -q --allow-empty -m Hooked; HOME=%s NO_PROXY='*' nsenter --net=%s git push", f.ServerDir, f.Host.NetNS),
		"requested a check")
	f.await(t, "m1", "shop", "Hooked (Test Author): deployed")
}

// TestIdleRepositories measures what twenty repositories without pushes cost the leader.
func TestIdleRepositories(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	f := newForge(t, &harness.Example{Swarm: s, Dir: t.TempDir()}, s.NewExternalHost(t))
	url, credentials := f.ServeHTTPS(t)
	f.Push(t, "Start", "compose.yaml", "services: {web: {image: IMAGE, deploy: {replicas: 0}}}")
	f.Sh(t, "for i in {1..20}; do skep git add site$i "+url+credentials+"; done; sleep 20")
	const records = "skep events --tail 0 | wc -l; skep audit ls --tail 10000 | grep -c skep-git_; skep history site1 | wc -l"
	usedBy := func(pid string) time.Duration {
		ticks, _ := strconv.Atoi(harness.LastLine(f.Sh(t, "awk '{print $14 + $15}' /proc/"+pid+"/stat")))
		return time.Duration(ticks) * 10 * time.Millisecond
	}
	leader, before := strconv.Itoa(s.Node(t, "m1").PID), f.Sh(t, records)
	const period = 2 * time.Minute
	used := usedBy(leader)
	time.Sleep(period)
	share := 100 * float64(usedBy(leader)-used) / float64(period)
	if t.Logf("the leader used %.2f %% of a core", share); share >= 2 {
		t.Fail()
	}
	if after := f.Sh(t, records); after != before {
		t.Errorf("the events, the audit log or the history have grown from %q to %q lines", before, after)
	}
	f.Sh(t, "skep top | tail -25")
}

// TestLargestCommits checks that the job's memory suffices for commits at the size limit, because it reads each file at once.
func TestLargestCommits(t *testing.T) {
	harness.SkipUnlessFull(t)
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	f.Push(t, "Start", "compose.yaml", fmt.Sprintf(site, "${SKEP_COMMIT}", "1s"))
	f.Sh(t, "git config core.compression 0; git -C "+f.ServerDir+"/shop.git config core.compression 0; skep git add shop "+url+credentials)
	for _, files := range []string{
		"head -c 198M /dev/urandom >a.bin",
		"head -c 99M /dev/urandom >a.bin; { tail -c 1M a.bin; head -c 97M a.bin; } >b.bin",
		"head -c 150M /dev/urandom >a.bin; { tail -c 1M a.bin; head -c 47M a.bin; } >b.bin",
	} {
		f.Sh(t, files)
		commit := f.Push(t, "Large")
		f.Want(t, "skep git sync shop; skep exec shop_web env", "RELEASE="+commit)
	}
}
