package git

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

const hookHost = "admin.test"

// giteaForge is a forge whose repository is on a Gitea.
type giteaForge struct {
	*forge

	gitea *harness.Gitea
	// source has the arguments of skep git add for the repository.
	source string
}

func newGiteaForge(t *testing.T, f *forge) *giteaForge {
	t.Helper()
	g := f.Host.NewGitea(t)
	g.Resolve(t, hookHost, f.Node(t, "m1").Addr)
	g.Post(t, "/user/repos", `{"name": "shop", "default_branch": "main"}`)
	origin := strings.Replace(g.URL, "://", "://alice:"+harness.GiteaPassword+"@", 1) + "/alice/shop.git"
	f.Sh(t, "git remote set-url origin "+origin+"; git config http.sslCAInfo "+g.CAFile)
	return &giteaForge{forge: f, gitea: g, source: g.URL + "/alice/shop.git --ca-file " + g.CAFile}
}

// outside returns a command that runs on the forge's host.
func (g *giteaForge) outside(command string) string {
	return "env -u GIT_SSL_CAINFO NO_PROXY='*' no_proxy='*' nsenter --net=" + g.Host.NetNS + " " + command
}

// push is Forge.Push. It also returns when git push ended.
func (g *giteaForge) push(t *testing.T, subject string, files ...string) (commit string, pushed time.Time) {
	t.Helper()
	g.Write(t, files...)
	commit = harness.LastLine(g.Sh(t, "git add -A; git commit -q --allow-empty -m '"+subject+"'; git rev-parse --short=7 HEAD"))
	g.Sh(t, g.outside("git push -qf"))
	return commit, time.Now()
}

// addHook registers the URL that the output of skep git hook has, and returns it.
func (g *giteaForge) addHook(t *testing.T, output string) string {
	t.Helper()
	const prefix = "https://" + hookHost + "/hook/"
	_, rest, _ := strings.Cut(output, prefix)
	url := prefix + strings.Fields(rest)[0]
	g.registerHook(t, url)
	return url
}

func (g *giteaForge) registerHook(t *testing.T, url string) {
	t.Helper()
	g.gitea.Post(t, "/repos/alice/shop/hooks",
		fmt.Sprintf(`{"type": "gitea", "active": true, "events": ["push"], "config": {"url": %q, "content_type": "json"}}`, url))
}

// deployments returns the records of a stack, the newest first.
func (f *forge) deployments(t *testing.T, stack string) []*skepv1.DeploymentSummary {
	t.Helper()
	list := new(skepv1.ListDeploymentsResponse)
	out, err := f.Skep(t, "m1", "--json", "deployments", stack)
	if err != nil || protojson.Unmarshal([]byte(out), list) != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	return list.GetDeployments()
}

// awaitVerdict returns the record of a commit once that has ended in a state.
func (f *forge) awaitVerdict(t *testing.T, stack, commit string, want skepv1.DeploymentSummary_State) (d *skepv1.DeploymentSummary) {
	t.Helper()
	harness.Eventually(t, 3*time.Minute, "commit "+commit+" has a verdict", func() error {
		time.Sleep(time.Second)
		d = f.deployments(t, stack)[0]
		if !strings.HasPrefix(d.GetCommit().GetId(), commit) || d.GetEnded() == nil {
			return fmt.Errorf("the newest record is %v", d)
		}
		return nil
	})
	if d.GetState() != want {
		t.Fatalf("got %v, want %s", d, want)
	}
	return d
}

// TestWebhook pushes to a Gitea whose webhook is the only trigger, and reads each verdict in the chat and in status.
func TestWebhook(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	g := newGiteaForge(t, emptyForge(t, 1))
	g.push(t, "First", "compose.yaml", recorded, "Dockerfile", recordedDockerfile,
		"build", "true", "migration", "true", "release", "exec sleep 9999")
	g.Sh(t, "skep allow builds --stack shop; skep git add shop --every 24h "+g.source)
	messages := g.notifications(t, "shop")
	wantMessage := func(texts ...string) {
		t.Helper()
		select {
		case message := <-messages:
			const cause = "Cause: service shop_"
			if strings.Count(message, "service shop_") > strings.Count(message, "is still broken")+strings.Count(message, cause) {
				t.Errorf("the message %q has lines about services", message)
			}
			for _, text := range texts {
				if !strings.Contains(message, text) {
					t.Errorf("the message %q lacks %q", message, text)
				}
			}
		case <-time.After(15 * time.Second):
			t.Fatalf("no message says %q", texts)
		}
	}
	g.WantFailure(t, "skep git hook shop", "skep ui serve NAME")
	g.Replacer = strings.NewReplacer("admin.example.com", hookHost)
	url := g.addHook(t, g.Sh(t, g.Commands(t, "docs/use/git-hosts.md", "Webhooks")))
	g.Sh(t, "skep ui serve --allow 203.0.113.0/24; skep https root >"+g.ServerDir+"/root.pem")
	curl := g.outside(fmt.Sprintf("curl -s -w ' %%{http_code}' --cacert %s/root.pem --resolve %s:443:%s ",
		g.ServerDir, hookHost, g.Node(t, "m1").Addr))
	g.Want(t, "for _ in {1..100}; do "+curl+url+" | grep 405 && break; sleep 0.3; done", " 405")
	g.Want(t, curl+"-d '' "+url+"x", " 404")
	g.Want(t, curl+"https://"+hookHost, " 421")

	second, pushed := g.push(t, "Second", "build", "true # again")
	if took := g.awaitVerdict(t, "shop", second, skepv1.DeploymentSummary_DEPLOYED).GetStarted().AsTime().Sub(pushed); took > 20*time.Second {
		t.Errorf("the deployment started after %s", took)
	}
	wantMessage(second+" Second", "Test Author", "deployed")

	bad, _ := g.push(t, "Migrate", "migration", "echo no such column; false")
	d := g.awaitVerdict(t, "shop", bad, skepv1.DeploymentSummary_FAILED)
	wantMessage(bad+" Migrate", "failed", "service shop_migrate is still broken: deploy a fix", "Cause: service shop_migrate")
	g.await(t, "m1", "shop", "commit "+bad)
	status := g.Want(t, "skep status || true", bad, "runs "+second, "skep deployments shop "+d.GetId()[:8])
	_, problems, _ := strings.Cut(status, "Problems:")
	if strings.Count(problems, "\n  - ") != 1 || strings.Contains(problems, "rollback") {
		t.Error("the failure is not one problem, or advises running the previous migration")
	}
	g.Want(t, "skep deployments shop "+d.GetId()[:8], "no such column")

	crash, _ := g.push(t, "Crash", "migration", "true", "release", "sleep 1; false")
	g.awaitVerdict(t, "shop", crash, skepv1.DeploymentSummary_ROLLED_BACK)
	wantMessage(crash+" Crash", "rolled back: shop_web")

	t.Log("A flood of requests retries nothing, and the rollback stays. Large payloads are accepted.")
	before := g.Sh(t, "skep history shop | cut -c -8; skep --json deployments shop")
	g.Sh(t, "head -c 3M /dev/zero >"+g.ServerDir+"/payload")
	for _, version := range []string{"--http1.1", "--http2"} {
		g.Want(t, curl+version+" --data-binary @"+g.ServerDir+"/payload "+url, " 202")
	}
	g.Sh(t, "for _ in {1..100}; do "+curl+"-d '' "+url+" | grep -q ' 202'; done; sleep 75")
	if after := g.Sh(t, "skep history shop | cut -c -8; skep --json deployments shop"); after != before {
		t.Error("the requests have changed the history or the records")
	}
	g.Want(t, "skep exec shop_web cat /release", "exec sleep")
	select {
	case message := <-messages:
		t.Errorf("a verdict is followed by %q", message)
	default:
	}

	g.Want(t, "skep git hook shop", "the previous URL no longer works")
	g.Want(t, curl+"-d '' "+url, " 404")
	if strings.Contains(g.Sh(t, "skep audit ls --all --json; skep --json git ls"), url[strings.LastIndex(url, "/")+1:]) {
		t.Error("the secret of the URL is stored")
	}
	g.Want(t, "skep ui serve --off", "only poll")
	g.Want(t, "skep git hook shop --off", "has no webhook")
}
