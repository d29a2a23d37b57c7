package adopt

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
)

// eachRecording runs a test with the inspections of each combination of Docker Engine and Compose.
func eachRecording(t *testing.T, test func(t *testing.T, h *host)) {
	t.Helper()
	files, _ := filepath.Glob("testdata/docker-*.json")
	if len(files) != 4 {
		t.Fatalf("the recordings are %v", files)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".json"), func(t *testing.T) { test(t, newHost(t, file)) })
	}
}

func bothProjects() Options { return Options{Projects: []string{"proxy", "shop"}} }

func (h *host) adoption() *Adoption {
	h.t.Helper()
	docker, node := h.engines()
	a, err := New(h.t.Context(), docker, node, bothProjects())
	h.must(err)
	return a
}

// lines returns steps as the user reads them, with the names and commands of the current Compose.
func (h *host) lines(steps []takeover.Step) (list []string) {
	uniform := strings.NewReplacer(h.dir, "", "docker-compose -p", "docker compose -p", "shop_db_1", "shop-db-1", "shop_worker_1", "shop-worker-1",
		"shop_admin_1", "shop-admin-1", "shop_seed_1", "shop-seed-1", "shop_migrate_1", "shop-migrate-1", "proxy_proxy_1", "proxy-proxy-1")
	for _, s := range steps {
		list = append(list, uniform.Replace(fmt.Sprintf("%s %s %s: %s", s.State, s.Kind, s.Name, s.Why)))
	}
	return list
}

// interrupt leaves the containers and the record as an import does that is killed after the stop.
func (h *host) interrupt() {
	h.record = h.adoption().projects[0].describe()
	h.record.SwitchedAt = timestamppb.New(timeOf(h.containers["proxy"].State.StartedAt).Add(time.Second))
	for key, c := range h.containers {
		if c.State.Running || key == "migrate" {
			c.HostConfig.RestartPolicy.Name = container.RestartPolicyDisabled
		}
		if c.State.Running {
			c.State.Running, c.State.Status = false, container.StateExited
			c.State.FinishedAt = h.record.GetSwitchedAt().AsTime().Add(time.Second).Format(time.RFC3339Nano)
		}
	}
}

func (h *host) setHealth(status container.HealthStatus, exitCode int) {
	h.containers["db"].State.Health = &container.Health{Status: status, Log: []*container.HealthcheckResult{{ExitCode: exitCode}}}
}

// TestPlanOfUnchangedProjects: the versions of Docker and Compose make no difference.
func TestPlanOfUnchangedProjects(t *testing.T) {
	eachRecording(t, func(t *testing.T, h *host) {
		t.Helper()
		a := h.adoption()
		var got []string
		for _, line := range h.lines(a.Steps) {
			if head, _, _ := strings.Cut(line, ": "); head != "left volume shop_dev" { // only Compose 1 creates a volume that nothing mounts
				got = append(got, head)
			}
		}
		want := []string{
			"copy image skep.test/app:1", "start service proxy", "keep path /shop/uploads", "start service app", "start service db",
			"yours service migrate", "start service migrate", "start service worker", "left service admin", "left service seed",
			"copy volume shop_data", "copy volume shop_admin", "copy network web", "keep files shop", "keep files proxy",
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s\n%s", diff, strings.Join(h.lines(a.Steps), "\n"))
		}
		commands := []DeployCommand{
			{h.dir + "/shop", strings.ReplaceAll("skep deploy --name shop --env-file @/production.env --profile workers --except admin "+
				"@/docker-compose.yml @/production.yml", "@", h.dir+"/shop")},
			{h.dir + "/proxy", "skep deploy --name proxy " + h.dir + "/proxy/compose.yaml"},
		}
		if diff := cmp.Diff(commands, a.DeployCommands()); diff != "" {
			t.Error(diff)
		}
		isShared := func(alias *skepv1.ImportedAlias) bool {
			return alias.GetName() == "shop-app" && alias.GetNetwork() == "web"
		}
		if !slices.ContainsFunc(a.projects[0].aliases, isShared) {
			t.Errorf("the aliases are %v", a.projects[0].aliases)
		}
	})
}

func TestPlan(t *testing.T) {
	const files = "shop/docker-compose.yml"
	const up = "`docker compose -p shop -f /shop/docker-compose.yml -f /shop/production.yml --env-file /shop/production.env " +
		"--profile workers up -d --no-deps db`"
	takeName := func(h *host) {
		h.skep.Networks["web"] = network.Inspect{Network: network.Network{Name: "web", ID: "id-web"}}
		other := &swarm.Service{ID: "other", Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "other"}}}
		other.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "id-web", Aliases: []string{"Shop-App"}}}
		h.skep.Services["other"] = other
	}
	for name, c := range map[string]struct {
		change func(*host)
		// want are the parts of one line. No other line may wait, or begin with absent.
		want   []string
		absent string
	}{
		"another variable": {
			change: func(h *host) { h.edit("shop/production.env", "production", "other") },
			want:   []string{"waits service db: its container has another value of PASSWORD", up},
		},
		"another command": {
			change: func(h *host) { h.edit(files, "command: serve", "command: pause") }, want: []string{"waits service db", "another command"},
		},
		"another port": {
			change: func(h *host) { h.edit(files, ":8081:", ":9091:") }, want: []string{"waits service app", "published ports"},
		},
		"another volume": {
			change: func(h *host) { h.edit("shop/production.yml", `"data:`, `"dev:`) }, want: []string{"waits service db", "volume at /data"},
		},
		"unhealthy": {
			change: func(h *host) { h.setHealth(container.Unhealthy, 1) }, want: []string{"waits service db: container shop-db-1 is unhealthy", up},
		},
		"failing in its start period": {
			change: func(h *host) { h.setHealth(container.Starting, 1) }, want: []string{"waits service db", "has not passed"},
		},
		"unhealthy, with the check turned off": {
			change: func(h *host) {
				h.setHealth(container.Unhealthy, 1)
				h.edit(files, `{test: [CMD, "true"], interval: 1s}`, "{disable: true}")
			},
			want: []string{"start service db"},
		},
		"a finished service": {change: func(*host) {}, want: []string{"yours service migrate", "RUNS AGAIN", "profiles: [setup]"}},
		"a finished dependency with a profile": {
			change: func(h *host) { h.edit(files, "  migrate:\n    image", "  migrate:\n    profiles: [setup]\n    image") },
			want:   []string{"left service migrate"}, absent: "start service seed",
		},
		"a finished service without a restart policy": {
			change: func(h *host) { h.edit(files, "restart: \"no\"\n    profiles: [all, setup]", "") },
			want:   []string{"waits service seed", "again and again"},
		},
		"an unsupported key in an idle service": {
			change: func(h *host) {
				h.edit(files, "profiles: [all, setup]", "profiles: [setup]\n    network_mode: service:db")
			},
			want: []string{"left service seed"},
		},
		"an interrupted import": {change: (*host).interrupt, want: []string{"start service worker"}, absent: "start service admin"},
		"a profile that was stopped after an import": {
			change: func(h *host) {
				h.interrupt()
				h.containers["worker"].State.StartedAt = time.Now().AddDate(100, 0, 0).Format(time.RFC3339Nano)
			},
			want: []string{"left service worker"},
		},
		"a name that is taken": {change: takeName, want: []string{"yours service app", "shop-app is a name of service other in network web"}},
		"a name that is taken and used": {
			change: func(h *host) {
				takeName(h)
				h.edit("proxy/compose.yaml", "    ports:", "    environment: [UPSTREAM=shop-app]\n    ports:")
				h.containers["proxy"].Config.Env = append(h.containers["proxy"].Config.Env, "UPSTREAM=shop-app")
			},
			want: []string{"waits service app: container proxy-proxy-1 names its container"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachRecording(t, func(t *testing.T, h *host) {
				t.Helper()
				c.change(h)
				all := h.lines(h.adoption().Steps)
				others := slices.DeleteFunc(slices.Clone(all), func(line string) bool {
					return !slices.ContainsFunc(c.want, func(part string) bool { return !strings.Contains(line, part) })
				})
				isWrong := func(line string) bool {
					return strings.HasPrefix(line, "waits") || c.absent != "" && strings.HasPrefix(line, c.absent)
				}
				if len(others) != len(all)-1 || slices.ContainsFunc(others, isWrong) {
					t.Errorf("want one line with %q:\n%s", c.want, strings.Join(all, "\n"))
				}
			})
		})
	}
}

// TestReturnStartsWhatRan: --back started stopped services of profiles, and jobs that had just finished.
func TestReturnStartsWhatRan(t *testing.T) {
	for _, hasSkep := range []bool{true, false} {
		eachRecording(t, func(t *testing.T, h *host) {
			t.Helper()
			h.interrupt()
			docker, node := h.engines()
			if !hasSkep {
				node = Engine{}
			}
			r, err := NewReturn(t.Context(), docker, node, bothProjects(), true)
			h.must(err)
			got := slices.DeleteFunc(h.lines(r.Steps), func(line string) bool { return !strings.HasPrefix(line, "start") })
			var want []string
			for _, name := range []string{"proxy-proxy-1", "shop-app", "shop-db-1", "shop-worker-1"} {
				want = append(want, "start container "+name+": on Docker")
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("with Skep: %t\n%s", hasSkep, diff)
			}
		})
	}
}

// TestOrderOfProjects: a proxy comes last, unless another project names one of its containers.
func TestOrderOfProjects(t *testing.T) {
	eachRecording(t, func(t *testing.T, h *host) {
		t.Helper()
		if first := h.adoption().projects[0].name; first != "shop" {
			t.Errorf("%s starts first", first)
		}
		h.containers["app"].Config.Env = append(h.containers["app"].Config.Env, "MAIL=smtp://proxy:25")
		if first := h.adoption().projects[0].name; first != "proxy" {
			t.Errorf("%s starts before the project that it names", first)
		}
	})
}

func TestInputFiles(t *testing.T) {
	for _, c := range []struct{ files, envFiles, want string }{
		{"/srv/a/c.yml,/etc/d.yml", "/etc/e", "[/srv/a/c.yml /etc/d.yml] [/etc/e] <nil>"},
		{"c.yml,d/d.yml", "e", "[/srv/a/c.yml /srv/a/d/d.yml] [/srv/a/e] <nil>"},
		{"a/c.yml,d.yml", "a/e", "[/srv/a/c.yml /srv/d.yml] [/srv/a/e] <nil>"},
		{"../c.yml,../d.yml", "", "[/srv/a/c.yml /srv/a/d.yml] [] <nil>"},
		{"/srv/b/c.yml", "", "--project-directory"},
		{"-", "", "--file"},
	} {
		labels := map[string]string{filesLabel: c.files, envFilesLabel: c.envFiles, dirLabel: "/srv/a"}
		files, envFiles, err := (&dockerContainer{container.InspectResponse{Config: &container.Config{Labels: labels}}}).inputFiles()
		if got := fmt.Sprint(files, envFiles, err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.files, got, c.want)
		}
	}
}
