package takeover

import (
	"archive/tar"
	"bytes"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	_ "github.com/skep-dev/skep/internal/sim/golden" // defines -update for `go test ./internal/edge/cli/... -update`
)

func service(name string, change ...func(*swarm.ServiceSpec)) swarm.Service {
	three := uint64(3)
	s := swarm.Service{ID: "id-" + name, Spec: swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name, Labels: map[string]string{"com.docker.stack.namespace": "shop"}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "app:1"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &three}},
		EndpointSpec: &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}},
	}}
	for _, f := range change {
		f(&s.Spec)
	}
	return s
}

func withVolume(name string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		c := s.TaskTemplate.ContainerSpec
		c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/data"})
	}
}

func global(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }

func constraint(list ...string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement = &swarm.Placement{Constraints: list} }
}

// running is a container with a volume, of a service unless that is empty.
func running(name, service, volume string) container.Summary {
	return container.Summary{
		ID: name + "0123456789abcdef", Names: []string{"/" + name}, State: container.StateRunning,
		Labels: map[string]string{serviceLabel: service},
		Mounts: []container.MountPoint{{Type: mount.TypeVolume, Name: volume}},
	}
}

func local(name string) volume.Volume { return volume.Volume{Name: name, Driver: localDriver} }

func node(id, hostname string) swarm.Node {
	return swarm.Node{ID: id, Description: swarm.NodeDescription{Hostname: hostname}}
}

// move returns a takeover between two machines; change may give them more.
func move(o Options, change func(from, to *Side)) *Move {
	from := &Side{Host: "unix:///d", Docker: []string{"docker"}, nodes: []swarm.Node{node("old1", "a"), node("old2", "b")}}
	to := &Side{Host: "unix:///s", Docker: []string{"docker", "-H", "unix:///s"}, nodes: []swarm.Node{node("new1", "a"), node("new2", "c")}}
	from.Info.Swarm.NodeID, from.Info.Name = "old1", "a"
	to.Info.Plugins.Log = []string{"json-file"}
	change(from, to)
	m := newMove(from, to, o)
	for _, v := range to.volumes {
		m.inspected[v.Name] = inspection{VolumeImportResult: skepclient.VolumeImportResult{Mounted: v.Labels["untouched"] == ""}}
	}
	return m
}

// TestRest checks that a suspended service has no tasks and resumes with its original spec.
func TestRest(t *testing.T) {
	for name, s := range map[string]swarm.Service{
		"replicated": service("web"),
		"global":     service("web", global, constraint("node.role==worker")),
		"no labels":  service("web", func(s *swarm.ServiceSpec) { s.Labels = nil; s.TaskTemplate.Placement = nil }),
	} {
		t.Run(name, func(t *testing.T) {
			var before, spec swarm.ServiceSpec
			if err := clone(s.Spec, &before); err != nil {
				t.Fatal(err)
			}
			if err := clone(s.Spec, &spec); err != nil {
				t.Fatal(err)
			}
			rest(&spec)
			rest(&spec) // as a second attempt does
			if r := spec.Mode.Replicated; !resting(&spec) || r != nil && *r.Replicas != 0 ||
				r == nil && !strings.Contains(strings.Join(spec.TaskTemplate.Placement.Constraints, " "), nowhere) {
				t.Errorf("it does not rest: %+v", spec)
			}
			if err := wake(&spec); err != nil {
				t.Fatal(err)
			}
			if before.Labels == nil {
				before.Labels = map[string]string{}
			}
			if diff := cmp.Diff(before, spec); diff != "" {
				t.Error(diff)
			}
		})
	}
	broken := service("web", func(s *swarm.ServiceSpec) { s.Labels[RestLabel] = "many" })
	if err := wake(&broken.Spec); err == nil || !strings.Contains(err.Error(), "scale it yourself") {
		t.Errorf("a malformed label: %v", err)
	}
}

// The time of a stop, and the stamps of copies from host a.
var stopTime = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

const (
	before  = "complete 2026-01-02T11:00:00Z a"
	after   = "complete 2026-01-02T12:00:01Z a"
	onTrial = "trial 2026-01-02T12:00:01Z a"
	byV1    = "2026-01-02T12:00:01Z a"
)

func copied(stamp string) volume.Volume {
	return volume.Volume{Name: "data", Driver: localDriver, Labels: map[string]string{RestLabel: stamp}}
}

func untouched(v volume.Volume) volume.Volume {
	v.Labels["untouched"] = "true"
	return v
}

// stoppedWith stops the first service, and gives the target a volume.
func stoppedWith(v volume.Volume, hosts ...string) func(from, to *Side) {
	return func(from, to *Side) {
		rest(&from.services[0].Spec)
		from.services[0].Spec.Labels[labels.ImportStopped] = stamp{at: stopTime, hosts: hosts}.String()
		from.containers, to.volumes = nil, []volume.Volume{v}
	}
}

func trialRuns(from, to *Side) {
	to.services, to.containers, to.volumes = from.services, from.containers, []volume.Volume{copied(onTrial)}
}

// TestCopiesOfOtherHosts checks which copies from host b let a stopped service start.
func TestCopiesOfOtherHosts(t *testing.T) {
	const good = "complete 2026-01-02T12:00:01Z b"
	for name, c := range map[string]struct {
		source string
		copies map[string]string
		want   State
	}{
		"complete":          {"data", map[string]string{"data": good}, Start},
		"shared":            {"data", map[string]string{"data": "shared 2026-01-01T00:00:00Z b"}, Start},
		"none":              {"data", nil, Waits},
		"from another host": {"data", map[string]string{"data": after}, Waits},
		"before the stop":   {"data", map[string]string{"data": "complete 2026-01-02T11:00:00Z b"}, Waits},
		"a trial":           {"data", map[string]string{"data": "trial 2026-01-02T12:00:01Z b"}, Waits},
		"begun by 1.0.0":    {"data", map[string]string{"data": "2026-01-02T12:00:01Z b"}, Waits},
		"one of two slots":  {"{{.Service.Name}}-{{.Task.Slot}}", map[string]string{"db-1": good, "web-2": good}, Waits},
		"both slots":        {"{{.Service.Name}}-{{.Task.Slot}}", map[string]string{"db-1": good, "db-2": good}, Start},
	} {
		m := move(Options{Start: true}, func(from, to *Side) {
			from.services = []swarm.Service{service("db", withVolume(c.source))}
			stoppedWith(local("other"), "b", "b")(from, to)
		})
		for volume, stamp := range c.copies {
			m.copies = append(m.copies, &skepv1.NodeVolume{Name: volume, Labels: map[string]string{RestLabel: stamp}})
		}
		if f := m.decisions()[0]; f.state != c.want {
			t.Errorf("%s: %s (%s)", name, f.state, f.why)
		}
		m.from.services[0].UpdatedAt = stopTime.Add(time.Hour)
		if name == "complete" && m.decisions()[0].state != Waits {
			t.Error("the service starts although it was scaled on Docker after the copy")
		}
	}
}

func TestCopyFromItsHostIsPreferred(t *testing.T) {
	var copies []*skepv1.NodeVolume
	for _, host := range []string{"a", "b"} {
		copies = append(copies,
			&skepv1.NodeVolume{Name: "data", NodeId: host, Labels: map[string]string{RestLabel: "complete 2026-01-02T12:00:01Z " + host}})
	}
	if got := copiedSince(copies, "data", stamp{at: stopTime, hosts: []string{"b"}}); len(got) != 1 || got[0].GetNodeId() != "b" {
		t.Errorf("got %v", got)
	}
}

// TestRepeatedCutover checks what a cutover does after one that was interrupted, or that has failed.
func TestRepeatedCutover(t *testing.T) {
	bind := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/srv"}}
	}
	for name, c := range map[string]struct {
		stopped, hasTask, runsHere bool
		want                       State
	}{
		"its task on Docker is still stopping": {true, true, false, Waits},
		"it was started, and may have failed":  {true, false, true, Start},
		"it runs on both engines":              {false, true, true, Waits},
	} {
		m := move(Options{StopSource: true, Start: true}, func(from, to *Side) {
			from.services = []swarm.Service{service("db", bind)}
			if c.stopped {
				rest(&from.services[0].Spec)
			}
			if c.hasTask {
				from.tasks = []swarm.Task{{ServiceID: "id-db", NodeID: "old1", Status: swarm.TaskStatus{State: swarm.TaskStateRunning}}}
			}
			if c.runsHere {
				to.services = []swarm.Service{service("db", bind)}
			}
		})
		if m.start(m.decisions()); len(m.Steps) != 1 || m.Steps[0].State != c.want {
			t.Errorf("%s: %+v", name, m.Steps)
		}
	}
}

// TestObstacles checks that a service is not stopped without its image or the source of its bind mount.
func TestObstacles(t *testing.T) {
	for name, c := range map[string]struct {
		start   bool
		node    string
		noImage bool
		paths   map[string][]string
		stops   bool
	}{
		"no image":                     {true, "old2", true, nil, false},
		"the second step can bring it": {false, "old2", true, nil, true},
		"no other host has run it":     {false, "old1", true, nil, false},
		"no node has the directory":    {true, "old1", false, map[string][]string{"/srv": nil}, false},
		"a node has it":                {true, "old1", false, map[string][]string{"/srv": {"a"}}, true},
		"the nodes could not be asked": {true, "old1", false, nil, true},
	} {
		m := move(Options{StopSource: true, Start: c.start}, func(from, _ *Side) {
			from.services = []swarm.Service{service("web", func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/srv"}}
			})}
			from.tasks = []swarm.Task{{ServiceID: "id-web", NodeID: c.node}}
		})
		m.unavailable["app:1"], m.paths = c.noImage, c.paths
		if f := m.decisions()[0]; f.stop != c.stops || f.why == "" {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

func TestContainersStayBehind(t *testing.T) {
	m := move(Options{}, func(from, _ *Side) {
		from.containers = []container.Summary{running("db.1", "db", ""), running("old", "", ""), running("a", "", ""), running("b", "", "")}
		from.containers[2].Labels[projectLabel], from.containers[3].Labels[projectLabel] = "shop", "shop"
		from.details = map[string]details{from.containers[1].ID: {restarts: true}}
	})
	steps := m.containers()
	if len(steps) != 2 || !strings.Contains(steps[0].Why, "`docker update --restart=no old`") ||
		!strings.Contains(steps[1].Why, "`skep import --project shop`") {
		t.Errorf("got %+v", steps)
	}
}

func TestReadSecret(t *testing.T) {
	archive := func(kind byte, value string) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		w.WriteHeader(&tar.Header{Typeflag: kind, Name: "f", Size: int64(len(value))})
		w.Write([]byte(value))
		w.Close()
		return b.Bytes()
	}
	whole := archive(tar.TypeReg, "hush\n")
	if got, err := readSecret(bytes.NewReader(whole)); err != nil || string(got) != "hush\n" {
		t.Errorf("got %q, %v", got, err)
	}
	for _, bad := range [][]byte{nil, whole[:514], archive(tar.TypeReg, ""), archive(tar.TypeDir, ""), []byte("OCI runtime exec failed")} {
		if got, err := readSecret(bytes.NewReader(bad)); err == nil {
			t.Errorf("%.30q is read as %q", bad, got)
		}
	}
}

// TestDecisions: what happens to services, and to their volumes with them.
func TestDecisions(t *testing.T) {
	db := service("db", withVolume("data"))
	for _, c := range []struct {
		name   string
		o      Options
		change func(from, to *Side)
		want   []string // NAME STATE, with ! if it is stopped on Docker, and a word of why
		volume State
	}{
		{"copied while Docker runs", Options{}, func(*Side, *Side) {}, []string{"db copy until --start"}, Waits},
		{"moved", Options{StopSource: true, Start: true}, func(*Side, *Side) {}, []string{"db start!"}, Copy},
		{"a trial", Options{Live: true, Start: true}, func(*Side, *Side) {}, []string{"db start"}, Copy},
		{"started without a stop", Options{Start: true}, func(*Side, *Side) {}, []string{"db waits --stop-source"}, Waits},
		{"moved before", Options{StopSource: true, Start: true}, func(from, to *Side) {
			to.services, to.volumes, to.containers = []swarm.Service{db}, from.volumes, from.containers
		}, []string{"db there"}, There},
		{"a stopped service that was not started yet", Options{Start: true}, stoppedWith(copied(after)), []string{"db start"}, There},
		{"a volume of the same name", Options{Start: true}, stoppedWith(local("data")), []string{"db waits --replace-volumes"}, Waits},
		{"a copy from before the stop", Options{Start: true}, stoppedWith(copied(before)), []string{"db waits --replace-volumes"}, Waits},
		{"one that no task has mounted", Options{Start: true}, stoppedWith(untouched(copied(before))), []string{"db start"}, Copy},
		{"a copy of 1.0.0", Options{Start: true}, stoppedWith(copied(byV1)), []string{"db waits --replace-volumes"}, Waits},
		{"a trial copy", Options{Start: true}, stoppedWith(copied(onTrial)), []string{"db waits trial copy"}, Waits},
		{"a trial copy that no task has mounted", Options{Start: true}, stoppedWith(untouched(copied(onTrial))), []string{"db start"}, Copy},
		{"a container ran after the copy", Options{Start: true}, func(from, to *Side) {
			stoppedWith(copied(after))(from, to)
			c := running("repair", "", "data")
			c.State = container.StateExited
			from.containers, from.details = []container.Summary{c}, map[string]details{c.ID: {started: stopTime.Add(time.Hour)}}
		}, []string{"db waits --replace-volumes"}, Waits},
		{"the cutover after a trial", Options{StopSource: true, Start: true}, trialRuns, []string{"db waits --replace-volumes"}, There},
		{"and its data is deleted", Options{StopSource: true, Start: true, ReplaceVolumes: true}, trialRuns, []string{"db start!"}, Copy},
		{"a Compose project uses the volume", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.containers = append(from.containers, running("backup", "", "data"))
			from.containers[1].Labels[projectLabel] = "tools"
		}, []string{"db waits skep import --project tools"}, Waits},
		{"a volume of a driver", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.volumes[0].Driver = "rexray"
		}, []string{"db waits create it on Skep"}, Left},
		{"the port is taken", Options{StopSource: true, Start: true}, func(_, to *Side) {
			to.services = []swarm.Service{service("other")}
		}, []string{"db waits port 8080/tcp"}, Waits},
		{"no node has the role", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.nodes[1].Spec.Role = swarm.NodeRoleWorker
			from.services = []swarm.Service{service("db", constraint("node.role==worker"))}
		}, []string{"db waits node.role==worker"}, Waits},
		{"a container uses the volume as well", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.containers = append(from.containers, running("backup", "", "data"))
		}, []string{"db waits docker update --restart=no backup && docker stop backup"}, Waits},
		{"a service that has to stay uses the volume as well", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.services = append(from.services, service("stays", withVolume("data"), constraint("node.hostname==b")))
			from.containers = append(from.containers, running("stays.1", "stays", "data"))
		}, []string{"db waits service stays uses it", "stays waits --node b=NODE"}, Waits},
		{
			"Docker went on after a copy",
			Options{StopSource: true, Start: true},
			func(from, to *Side) { to.volumes = from.volumes },
			[]string{"db waits --replace-volumes"},
			Waits,
		},
		{
			"and the copy is to be replaced",
			Options{StopSource: true, Start: true, ReplaceVolumes: true},
			func(from, to *Side) { to.volumes = from.volumes },
			[]string{"db start!"},
			Copy,
		},
		{"a copy of 1.0.0 that was interrupted", Options{StopSource: true, Start: true}, func(from, to *Side) {
			to.volumes, to.containers = from.volumes, []container.Summary{{Names: []string{"/" + helperName("data")}}}
		}, []string{"db waits --replace-volumes"}, Waits},
		{"data on another machine", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.tasks = []swarm.Task{{ServiceID: db.ID, NodeID: "old2", Status: swarm.TaskStatus{State: swarm.TaskStateRunning}}}
		}, []string{"db waits it has volumes on node b"}, Waits},
		{"data on a server", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.volumes[0].Options = map[string]string{"type": "nfs", "device": ":/data", "o": "addr=10.0.0.9"}
		}, []string{"db start!"}, Copy},
		{"data on a server, tasks on another machine", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			options := map[string]string{"type": "nfs", "device": ":/data", "o": "addr=10.0.0.9"}
			from.volumes[0].Options = options
			from.services = []swarm.Service{service("db", withVolume("data"), func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: options}}
			})}
			from.tasks = []swarm.Task{{ServiceID: from.services[0].ID, NodeID: "old2", Status: swarm.TaskStatus{State: swarm.TaskStateRunning}}}
		}, []string{"db start!"}, Copy},
		{"data on a server, written from both sides", Options{Live: true, Start: true}, func(from, to *Side) {
			from.volumes[0].Options = map[string]string{"type": "nfs", "device": ":/data", "o": "addr=10.0.0.9"}
			to.volumes = from.volumes
		}, []string{"db waits --stop-source"}, Waits},
		{"a job", Options{StopSource: true, Start: true}, func(from, _ *Side) {
			from.services = []swarm.Service{
				service("db", func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}} }),
			}
		}, []string{"db left --jobs"}, Waits},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := move(c.o, func(from, to *Side) {
				from.services, from.volumes = []swarm.Service{db}, []volume.Volume{local("data")}
				from.containers = []container.Summary{running("db.1", "db", "data")}
				c.change(from, to)
			})
			decisions := m.decisions()
			if len(decisions) != len(c.want) {
				t.Fatalf("%d services, want %v", len(decisions), c.want)
			}
			for i, f := range decisions {
				got := f.s.Spec.Name + " " + string(f.state)
				if f.stop {
					got += "!"
				}
				words := strings.SplitN(c.want[i], " ", 3)
				if got != strings.Join(words[:2], " ") || len(words) > 2 && !strings.Contains(f.why, words[2]) {
					t.Errorf("%s (%s), want %s", got, f.why, c.want[i])
				}
			}
			if state, why := m.volume(&m.from.volumes[0], decisions); state != c.volume {
				t.Errorf("the volume: %s (%s), want %s", state, why, c.volume)
			}
		})
	}
}

// TestTranslate checks that a service's references are mapped to the objects of the target.
func TestTranslate(t *testing.T) {
	s := service("web", constraint("node.id == old1", "node.hostname!=b", "node.labels.disk==ssd"), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "net1", Aliases: []string{"www"}}}
		s.TaskTemplate.LogDriver = &swarm.Driver{Name: "gelf"}
		c := s.TaskTemplate.ContainerSpec
		c.Image = "app:1@sha256:" + strings.Repeat("a", 64)
		c.Secrets = []*swarm.SecretReference{{SecretID: "s1", SecretName: "pw"}}
		c.Configs = []*swarm.ConfigReference{{ConfigID: "c1", ConfigName: "conf"}}
		c.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/var/run/docker.sock", Target: "/var/run/docker.sock"}}
	})
	m := move(Options{Nodes: map[string]string{"b": "c"}}, func(from, to *Side) {
		from.networks = []network.Summary{{Network: network.Network{ID: "net1", Name: "back"}}}
		to.networks = []network.Summary{{Network: network.Network{ID: "net9", Name: "back"}}}
		to.secrets = []swarm.Secret{{ID: "s9", Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: "pw"}}}}
		to.configs = []swarm.Config{{ID: "c9", Spec: swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "conf"}}}}
	})
	m.copied[s.Spec.TaskTemplate.ContainerSpec.Image] = "app:1"
	spec, problems, notes := m.translate(&s)
	if len(problems) > 0 || len(notes) != 2 {
		t.Errorf("problems %q, notes %q", problems, notes)
	}
	c := spec.TaskTemplate.ContainerSpec
	got := []string{
		spec.TaskTemplate.Networks[0].Target, spec.TaskTemplate.Networks[0].Aliases[0], c.Image, c.Secrets[0].SecretID, c.Configs[0].ConfigID,
		c.Mounts[0].Source, c.Mounts[0].Target,
	}
	got = append(got, spec.TaskTemplate.Placement.Constraints...)
	want := []string{
		"back", "www", "app:1", "s9", "c9", "/s", "/var/run/docker.sock", "node.id==new1", "node.hostname!=c", "node.labels.disk==ssd",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if spec.Labels[labels.ImportSocket] != "/s" {
		t.Errorf("the labels are %v", spec.Labels)
	}
	if spec.TaskTemplate.LogDriver != nil {
		t.Error("it keeps a log driver that is not there")
	}
	if s.Spec.TaskTemplate.ContainerSpec.Secrets[0].SecretID != "s1" {
		t.Error("the source's service was changed")
	}

	m.to.secrets, m.to.configs, m.to.networks = nil, nil, nil
	s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{
		{Type: mount.TypeVolume, Source: "nfs", VolumeOptions: &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: "rexray"}}},
	}
	_, problems, _ = m.translate(&s)
	for _, about := range []string{"secret pw", "config conf", "network back", "volume nfs"} {
		if !strings.Contains(strings.Join(problems, "\n"), about) {
			t.Errorf("nothing is said about %s: %q", about, problems)
		}
	}
}

func TestOverlap(t *testing.T) {
	net := func(name, subnet string) network.Summary {
		return network.Summary{
			Network: network.Network{
				Name: name, Scope: "swarm", IPAM: network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}},
			},
		}
	}
	m := move(Options{}, func(_, to *Side) { to.networks = []network.Summary{net("ingress", "10.0.0.0/24")} })
	if why := m.overlap(net("back", "10.0.0.0/16")); !strings.Contains(why, "network ingress") {
		t.Errorf("got %q", why)
	}
	if why := m.overlap(net("back", "10.0.1.0/24")); why != "" {
		t.Errorf("got %q", why)
	}
}

// TestSecretCommand checks that the suggested commands are quoted correctly for a shell, whatever the labels contain.
func TestSecretCommand(t *testing.T) {
	s := swarm.Secret{Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: "pw", Labels: map[string]string{"owner": "it's $(me)"}}}}
	script := `docker() { printf '%s|' "$@"; }; ` + move(Options{}, func(*Side, *Side) {}).secretCommand(s)
	out, err := exec.CommandContext(t.Context(), "sh", "-c", script).Output()
	if want := "-H|unix:///s|secret|create|--label|owner=it's $(me)|pw|FILE|"; err != nil || string(out) != want {
		t.Errorf("the shell makes of it %q, %v", out, err)
	}
}

func TestCopyNames(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("0123456789abcdef", 4)
	for ref, want := range map[string][]string{
		"nginx:1.25" + digest:         {"nginx:1.25", "nginx:1.25-0123456789ab"},
		"nginx" + digest:              {"nginx:latest", "nginx:latest-0123456789ab"},
		"r.example:5000/a/b" + digest: {"r.example:5000/a/b:latest", "r.example:5000/a/b:latest-0123456789ab"},
		"nginx:1.25":                  nil,
		"UPPER":                       nil,
	} {
		if got, ok := copyNames(ref); ok != (want != nil) || !cmp.Equal(got, want) {
			t.Errorf("%s: %q, %v", ref, got, ok)
		}
	}
}

func FuzzStamp(f *testing.F) {
	f.Add("2026-01-02T15:04:05.5Z a b")
	f.Add("volume")
	f.Add(onTrial)
	f.Fuzz(func(t *testing.T, text string) {
		s := parseStamp(text)
		if year := s.at.UTC().Year(); year > 0 && year < 10000 && parseStamp(s.String()).String() != s.String() {
			t.Errorf("%q does not survive being written", text)
		}
	})
}
