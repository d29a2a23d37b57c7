package compose

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/stackname"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func TestGolden(t *testing.T) {
	for name, o := range map[string]Options{
		"small":     {Files: []string{"testdata/small/compose.yaml"}},
		"full":      {Files: []string{"testdata/full/compose.yaml"}, Env: []string{"FROM_ENV=set"}},
		"options":   {Files: []string{"testdata/options/compose.yaml"}},
		"two files": {Files: []string{"testdata/full/compose.yaml", "testdata/full/production.yaml"}, Env: []string{"TAG=9"}, Name: "other"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := Load(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			got, err := json.MarshalIndent(s, "", "  ")
			if err != nil {
				t.Fatal(err)
			}
			here, err := filepath.Abs("testdata")
			if err != nil {
				t.Fatal(err)
			}
			got = append(bytes.ReplaceAll(got, []byte(here), []byte("HERE")), '\n')
			file := filepath.Join("testdata", strings.ReplaceAll(name, " ", "-")+".golden.json")
			if *update {
				if err := os.WriteFile(file, got, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), string(got)); diff != "" {
				t.Errorf("-want +got (rewrite with -update):\n%s", diff)
			}
			again, err := Load(t.Context(), o)
			if diff := cmp.Diff(s, again, cmpopts.EquateComparable(netip.Addr{})); err != nil || diff != "" {
				t.Errorf("a second load differs: %v\n%s", err, diff)
			}
		})
	}
}

// TestRefusals checks the errors for features that a swarm does not support.
func TestRefusals(t *testing.T) {
	service := func(body string) string { return "name: s\nservices:\n  web:\n    image: x\n" + body }
	for name, c := range map[string]struct{ file, want string }{
		"host ip": {
			service("    ports: [{target: 80, mode: host, host_ip: 127.0.0.1}]\n"),
			"services.web.ports[0]: a port that is bound to an address needs a published port: write 127.0.0.1:80:80",
		},
		"port range": {
			service("    ports: [{target: 80, published: '80000', mode: host}]\n"), "services.web.ports[0].published: \"80000\" must be a port",
		},
		"network mode": {
			service("    network_mode: 'service:db'\n  db: {image: x}\n"),
			"services.web.network_mode: tasks of two services may run on different nodes",
		},
		"task address": {
			service("    networks: {default: {ipv4_address: 10.0.0.9}}\n"),
			"services.web.networks.default.ipv4_address: the swarm gives each task its own addresses",
		},
		"subnet": {
			service("") + "networks: {default: {ipam: {config: [{subnet: ten}]}}}\n",
			"networks.default.ipam.config[0].subnet: \"ten\" is not an address",
		},
		"port mode":         {service("    ports: [{target: 80, mode: odd}]\n"), "services.web.ports[0].mode: \"odd\" must be ingress or host"},
		"cycle":             {service("    depends_on: [a]\n  a: {image: x, depends_on: [web]}\n"), "dependency cycle detected: a -> web -> a"},
		"same without dots": {service("  a.b: {image: x}\n  a-b: {image: x}\n"), "would both be called s_a-b"},
		"two targets":       {service("    ports: ['127.0.0.1:90:80', '127.0.0.2:90:81']\n"), "port 90 already maps to 80"},
		"unknown service":   {service("    depends_on: [a]\n"), "services.web.depends_on: the files have no service \"a\""},
		"inactive service":  {service("    depends_on: [a]\n  a: {image: x, profiles: [p]}\n"), "service a is not active: add --profile p"},
		"bridge option": {
			service("") + "networks: {default: {driver: bridge, driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}}\n",
			"give the network the label skep.closed=true",
		},
		"links": {
			service("    links: ['a:b']\n  a: {image: y}\n  b: {image: y}\n"), "services.web.links: the name b means the service b already",
		},
		"init container": {
			service("    pre_start: [{command: x}]\n"), "services.web.pre_start: make it a service of its own, and have this one wait",
		},
		"no image":          {"name: s\nservices:\n  web:\n    command: x\n", "neither an image"},
		"volume undeclared": {service("    volumes: ['data:/data']\n"), "data"},
		"volume image": {
			service("    volumes: [{type: npipe, source: x, target: /x}]\n"),
			"services.web.volumes[0].type: \"npipe\" must be bind, volume, tmpfs, image or cluster",
		},
		"two mounts":   {service("    tmpfs: [/a]\n    volumes: ['/x:/a']\n"), "target /a already mounted"},
		"tmpfs option": {service("    tmpfs: ['/a:rbind']\n"), "\"rbind\" is not a tmpfs option"},
		"mode": {
			service("    deploy: {mode: sometimes}\n"),
			"services.web.deploy.mode: \"sometimes\" must be replicated, global, replicated-job or global-job",
		},
		"global replicas": {service("    deploy: {mode: global, replicas: 2}\n"), "services.web.deploy.replicas: a global service"},
		"restart":         {service("    restart: maybe\n"), "services.web.restart"},
		"key like image":  {"services: {web: {imagee: x}}", "services.web.imagee: there is no such key in compose files; did you mean image?"},
		"key like ports":  {service("    port: ['80:80']\n"), "services.web.port: there is no such key in compose files; did you mean ports?"},
		"key like replicas": {
			service("    deploy: {replica: 2}\n"), "services.web.deploy.replica: there is no such key in compose files; did you mean replicas?",
		},
		"key like services": {"service: {web: {image: x}}", "service: there is no such key in compose files; did you mean services?"},
		"key like driver": {
			service("") + "networks: {a: {drivr: x}}\n", "networks.a.drivr: there is no such key in compose files; did you mean driver?",
		},
		"replicas in words": {service("    deploy: {replicas: two}\n"), "services.web.deploy.replicas: \"two\" is not a number"},
		"no boolean":        {service("    read_only: maybe\n"), "services.web.read_only: \"maybe\" must be true or false"},
		"code page": {
			service("    command: caf\xe9\n"), "line 5 is not UTF-8, perhaps it uses a Windows or Latin code page: save the file as UTF-8",
		},
		"tab":            {service("\thostname: a\n"), "line 5 is indented with a tab: use spaces"},
		"no-break space": {service("    deploy:\u00a0\n      replicas: 2\n"), "line 5 has a no-break space"},
		"nested": {
			service("") + "x-deep: " + strings.Repeat("{a: ", 9000) + "1" + strings.Repeat("}", 9000), "nested more than 64 levels deep",
		},
		"condition": {
			service("    deploy: {restart_policy: {condition: maybe}}\n"), "services.web.deploy.restart_policy.condition: \"maybe\"",
		},
		"failure action": {
			service("    deploy: {update_config: {failure_action: maybe}}\n"), "services.web.deploy.update_config.failure_action",
		},
		"order":             {service("    deploy: {rollback_config: {order: maybe}}\n"), "services.web.deploy.rollback_config.order"},
		"endpoint mode":     {service("    deploy: {endpoint_mode: maybe}\n"), "services.web.deploy.endpoint_mode"},
		"seccomp profile":   {service("    security_opt: ['seccomp:none.json']\n"), "services.web.security_opt: read the seccomp profile: open"},
		"dns":               {service("    dns: [nowhere]\n"), "services.web.dns: \"nowhere\" is not an IP address"},
		"swap":              {service("    memswap_limit: 10m\n"), "services.web.memswap_limit"},
		"platform":          {service("    platform: linux\n"), "services.web.platform: \"linux\""},
		"secret undeclared": {service("    secrets: [x]\n"), "x"},
		"secret empty":      {service("    secrets: [x]\n") + "secrets: {x: {environment: NOPE}}\n", "NOPE"},
		"unknown key":       {service("    colour: red\n"), "colour"},
		"not yaml":          {"a: [", "compose"},
		"nothing":           {"name: s\nservices: {}\n", "no service"},
		"macvlan": {
			service("    networks: [n]\n") + "networks: {n: {driver: macvlan}}\n",
			"networks.n.driver: a network of driver macvlan is on one machine only",
		},
		"runtime": {
			service("    runtime: nvidia\n"), "services.web.runtime: the nodes run containers with their own OCI runtime: ask for GPUs",
		},
		"shared pid": {
			service("    pid: 'service:db'\n  db: {image: x}\n"), "services.web.pid: tasks of two services may run on different nodes",
		},
		"user namespace": {service("    userns_mode: private\n"), "services.web.userns_mode: \"private\" must be auto or host"},
		"pull policy":    {service("    pull_policy: often\n"), "pull_policy"},
		"odd device": {
			service("    deploy: {resources: {reservations: {devices: [{capabilities: [tpu]}]}}}\n"),
			"services.web.deploy.resources.reservations.devices[0]: only devices with the capability gpu",
		},
		"both": {
			service("    provider: {type: x}\n    volumes_from: [db]\n  db: {image: x}\n"),
			"services.web.provider: a swarm runs containers only\nservices.web.volumes_from",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "compose.yaml")
			if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := Load(t.Context(), Options{Files: []string{file}})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v\nwant it to contain %s", err, c.want)
			}
		})
	}
}

// TestNothingAskedForIsNothingRefused checks that unsupported keys are accepted with their default values.
func TestNothingAskedForIsNothingRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	text := "name: s\nservices:\n  web:\n    image: x\n    privileged: false\n    devices: []\n    networks: [default]\n    x-mine: {a: 1}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{file}})
	if err != nil {
		t.Fatal(err)
	}
	if n := s.Services[0].Spec.TaskTemplate.Networks; len(n) != 1 || n[0].Target != "s_default" || len(s.Networks) != 1 {
		t.Errorf("networks %v %v", n, s.Networks)
	}
}

// TestNetworks checks which network settings of a file reach the swarm.
func TestNetworks(t *testing.T) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	text := `name: s
services:
  web:
    image: x
    ports: ["8080:80"]
    networks: {front: {aliases: [www]}, outside: {}}
  agent: {image: x, networks: [node]}
  alone: {image: x}
networks:
  front:
    driver_opts: {com.docker.network.driver.mtu: "1400"}
    attachable: true
    internal: true
    enable_ipv6: true
    labels: {a: b}
    ipam: {config: [{subnet: 10.9.0.0/16, ip_range: 10.9.4.0/24, gateway: 10.9.0.1, aux_addresses: {printer: 10.9.4.9}}]}
  outside: {external: true, name: shared}
  node: {external: true, name: host}
  unused: {}
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{file}})
	if err != nil {
		t.Fatal(err)
	}
	mark := map[string]string{stackname.Label: "s"}
	want := []Network{
		{Spec: network.CreateRequest{Name: "s_default", Driver: "overlay", Labels: mark}},
		{Spec: network.CreateRequest{
			Name: "s_front", Driver: "overlay", Options: map[string]string{"com.docker.network.driver.mtu": "1400"},
			Attachable: true, Internal: true,
			EnableIPv6: new(true), Labels: map[string]string{"a": "b", stackname.Label: "s"},
			IPAM: &network.IPAM{Config: []network.IPAMConfig{{
				Subnet: netip.MustParsePrefix("10.9.0.0/16"), IPRange: netip.MustParsePrefix("10.9.4.0/24"), Gateway: netip.MustParseAddr("10.9.0.1"),
				AuxAddress: map[string]netip.Addr{"printer": netip.MustParseAddr("10.9.4.9")},
			}}},
		}},
		{External: true, Spec: network.CreateRequest{Name: "shared"}},
	}
	if diff := cmp.Diff(want, s.Networks, cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty()); diff != "" {
		t.Error(diff)
	}
	attached := map[string][]swarm.NetworkAttachmentConfig{
		"web":   {{Target: "s_front", Aliases: []string{"www", "web"}}, {Target: "shared", Aliases: []string{"web"}}},
		"agent": {{Target: "host"}},
		"alone": {{Target: "s_default", Aliases: []string{"alone"}}},
	}
	for _, service := range s.Services {
		if diff := cmp.Diff(attached[service.Key], service.Spec.TaskTemplate.Networks); diff != "" {
			t.Errorf("%s: %s", service.Key, diff)
		}
		if service.Key == "web" && service.Spec.EndpointSpec.Ports[0].PublishMode != swarm.PortConfigPublishModeIngress {
			t.Errorf("ports %v", service.Spec.EndpointSpec.Ports)
		}
	}
}

// TestEncodings: editors of Windows save UTF-16 and byte order marks.
func TestEncodings(t *testing.T) {
	text := "services: {web: {image: x, hostname: käse}}"
	wide := func(order binary.AppendByteOrder) string {
		var out []byte
		for _, u := range utf16.Encode([]rune(text)) {
			out = order.AppendUint16(out, u)
		}
		return string(out)
	}
	for name, content := range map[string]string{
		"mark": "\xef\xbb\xbf" + text, "little endian": "\xff\xfe" + wide(binary.LittleEndian), "big endian": "\xfe\xff" + wide(binary.BigEndian),
	} {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := Load(t.Context(), Options{Files: []string{file}})
		if err != nil || s.Services[0].Spec.TaskTemplate.ContainerSpec.Hostname != "käse" {
			t.Errorf("%s: %v, %v", name, s, err)
		}
	}

	dir := t.TempDir()
	text = "A=x\nB=${A}y\nC=file\n"
	file := filepath.Join(dir, "compose.yaml")
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, ".env"), []byte("\xff\xfe"+wide(binary.LittleEndian)), 0o600),
		os.WriteFile(file, []byte("services: {web: {image: '${A}/${B}:${C}'}}"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{file}, Env: []string{"C=given"}})
	if err != nil || s.Services[0].Spec.TaskTemplate.ContainerSpec.Image != "x/xy:given" {
		t.Errorf("variables of an env file: %v, %v", s, err)
	}
}

// TestOtherFiles checks that referenced files may use other encodings too.
func TestOtherFiles(t *testing.T) {
	utf16File := func(text string) string {
		out := []byte("\xff\xfe")
		for _, u := range utf16.Encode([]rune(text)) {
			out = binary.LittleEndian.AppendUint16(out, u)
		}
		return string(out)
	}
	const main = "include: [more.yaml]\nservices: {web: {image: x, env_file: web.env, label_file: labels, extends: {file: base.yaml, " +
		"service: base}}}\nsecrets: {s: {file: secret}}"
	clean := map[string]string{
		"compose.yaml": main, "more.yaml": "services: {db: {image: käse}}", "base.yaml": "services: {base: {image: y, hostname: käse}}",
		"web.env": "A=käse\nB=2\n", "labels": "a=käse\nb=2\n", ".env": "C=1\n", "secret": "\xff\xfea\x00\r\x00",
	}
	load := func(change map[string]string) (*Stack, error) {
		dir := t.TempDir()
		files := maps.Clone(clean)
		maps.Copy(files, change)
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return Load(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "x"})
	}
	want, err := load(nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := string(want.Secrets[0].Spec.Data); got != clean["secret"] {
		t.Errorf("the secret is %q, not as its file has it", got)
	}
	for _, name := range []string{"more.yaml", "base.yaml", "web.env", "labels"} {
		for form, text := range map[string]string{
			"UTF-16": utf16File(clean[name]), "mark": "\xef\xbb\xbf" + clean[name],
			"CRLF": strings.ReplaceAll(clean[name], "\n", "\r\n"),
		} {
			got, err := load(map[string]string{name: text})
			if diff := cmp.Diff(want, got, sameAnywhere()); err != nil || diff != "" {
				t.Errorf("%s as %s: %v\n%s", name, form, err, diff)
			}
		}
		if _, err := load(map[string]string{name: strings.ReplaceAll(clean[name], "ä", "\xe4")}); err == nil ||
			!strings.Contains(err.Error(), name+": line 1 is not UTF-8") {
			t.Errorf("%s in Latin-1: %v", name, err)
		}
		if _, err := load(map[string]string{name: "# a comment\r" + clean[name]}); err == nil ||
			!strings.Contains(err.Error(), name+": line 1 ends with a carriage return") {
			t.Errorf("%s with a lone CR: %v", name, err)
		}
	}
	for name, text := range map[string]string{
		"more.yaml": "x-a: " + strings.Repeat("[", 100) + strings.Repeat("]", 100),
		"base.yaml": "x-a: " + strings.Repeat("[", 100) + strings.Repeat("]", 100), ".env": "C=\xe4",
	} {
		if _, err := load(map[string]string{name: text}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s that the loader cannot read: %v", name, err)
		}
	}
}

// TestIncludedFiles checks that included files and their env files may use any encoding.
func TestIncludedFiles(t *testing.T) {
	clean := map[string]string{
		"compose.yaml": "include: [a/a.yaml, {path: c.yaml, env_file: [c1.env, c2.env]}]",
		"a/a.yaml":     "include: [b/b.yaml]\nservices: {a: {image: x, hostname: '${A}'}}",
		"a/.env":       "A=käse\n",
		"a/b/b.yaml":   "services: {b: {image: x, hostname: '${B}', env_file: b.env}}",
		"a/b/.env":     "B=brot\n",
		"a/b/b.env":    "IN=b\n",
		"c.yaml":       "services: {c: {image: x, hostname: '${C1}${C2}'}}",
		"c1.env":       "C1=1\n",
		"c2.env":       "C2=${C1}2\n",
	}
	load := func(change func(string) []byte, changed string) *Stack {
		dir := t.TempDir()
		for name, text := range clean {
			data := []byte(text)
			if name == changed {
				data = change(text)
			}
			file := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, data, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		s, err := Load(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "x"})
		if err != nil {
			t.Fatalf("with another %s: %v", changed, err)
		}
		return s
	}
	want := load(nil, "")
	for i, host := range []string{"käse", "brot", "112"} {
		if got := want.Services[i].Spec.TaskTemplate.ContainerSpec.Hostname; got != host {
			t.Errorf("%s is called %q, want %q", want.Services[i].Key, got, host)
		}
	}
	for name := range clean {
		for form, change := range map[string]func(string) []byte{
			"UTF-16": func(text string) []byte {
				data := []byte("\xff\xfe")
				for _, u := range utf16.Encode([]rune(text)) {
					data = binary.LittleEndian.AppendUint16(data, u)
				}
				return data
			},
			"CRLF": func(text string) []byte { return []byte(strings.ReplaceAll(text, "\n", "\r\n")) },
		} {
			if diff := cmp.Diff(want, load(change, name), sameAnywhere()); diff != "" {
				t.Errorf("%s as %s:\n%s", name, form, diff)
			}
		}
	}
}

// TestNotes checks that each note is reported once, with its location.
func TestNotes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	text := `version: "3.8"
services:
  a: {image: 'x:${TAG}', environment: {A: '${PW}', B: '${PW}', C: '${PW}', D: '${PW}', E: '${SET}${OTHER:-fine}'}, tty: yes}
  b:
    image: x
    environment:
      - HASH=${HASH:-$2y$05$abcdef/rest}
      - USERS=${USERS:-me:$apr1$abc$def}
      - PLAIN=me:$apr1$abc$def
      - CARE=${CARE:-$$2y$$05$$abc}
      - NESTED=${A:-${SET}}
  c: {image: '${NEVER}', profiles: [off]}
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{file}, Name: "s", Env: []string{"SET=1"}})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"services.b.environment[2]: this looks like a password hash, part of which was interpolated as an unset variable: write each $ as $$",
		"services.a.environment.A, services.a.environment.B, services.a.environment.C and 1 more: the variable PW is not set, " +
			"so it is replaced with an empty string: set it, or write $$PW if you mean a dollar sign",
		"services.a.image: the variable TAG is not set, so it is replaced with an empty string: set it, or write $$TAG if you mean a dollar sign",
	}
	if diff := cmp.Diff(want, s.Notes); diff != "" {
		t.Error(diff)
	}
	env := []string{"CARE=$2y$05$abc", "HASH=$2y$05$abcdef/rest", "NESTED=1", "PLAIN=me:", "USERS=me:$apr1$abc$def"}
	if diff := cmp.Diff(env, s.Services[1].Spec.TaskTemplate.ContainerSpec.Env); diff != "" {
		t.Error(diff)
	}
}

// TestName checks that the notes mention the stack's name.
func TestName(t *testing.T) {
	for _, c := range []struct{ dir, key, flag, name, note string }{
		{"shop", "", "", "shop", ""},
		{"Shop", "", "", "shop", ""},
		{"Größe", "", "", "gre", `name: the stack is called "gre", not "Größe": names have only a-z, 0-9, _ and -`},
		{"shop", "name: Größe", "", "gre", `name: the stack is called "gre", not "Größe": names have only a-z, 0-9, _ and -`},
		{"shop", "name: 商店", "", "shop", `name: the stack is called "shop", not "商店": names have only a-z, 0-9, _ and -`},
		{"shop", "name: ${WHO}-web", "", "ada-web", ""},
		{"Größe", "name: Größe", "grösse", "", ""},
		{"Größe", "name: Größe", "size", "size", ""},
	} {
		dir := filepath.Join(t.TempDir(), c.dir)
		file := filepath.Join(dir, "compose.yaml")
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(file, []byte(c.key+"\nservices: {web: {image: x}}"), 0o600)); err != nil {
			t.Fatal(err)
		}
		s, err := Load(t.Context(), Options{Files: []string{file}, Name: c.flag, Env: []string{"WHO=Ada"}})
		if c.name == "" {
			if err == nil || !strings.Contains(err.Error(), "is not a valid name of a stack") {
				t.Errorf("%+v: %v", c, err)
			}
			continue
		}
		if err != nil || s.Name != c.name || strings.Join(s.Notes, "\n") != c.note {
			t.Errorf("%+v: %+v, %v", c, s, err)
		}
	}
}

// TestEnvFiles checks for a note when `docker stack deploy` would read other values from an env file.
func TestEnvFiles(t *testing.T) {
	const text = "# a comment\nPLAIN=x\nPASSWORD=s3cr#t$x\nCOMMENT=a # b\nQUOTED=\"two words\"\nGIVEN\nABSENT\n"
	write := func(format string) string {
		dir := t.TempDir()
		if err := errors.Join(
			os.WriteFile(filepath.Join(dir, "web.env"), []byte(text), 0o600),
			os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte("version: '3.9'\nservices: {web: {image: x, env_file: "+format+"}}"), 0o600),
		); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, "compose.yaml")
	}
	load := func(file string) ([]string, []string) {
		s, err := Load(t.Context(), Options{Files: []string{file}, Name: "s", Env: []string{"GIVEN=1"}})
		if err != nil {
			t.Fatal(err)
		}
		return s.Services[0].Spec.TaskTemplate.ContainerSpec.Env, s.Notes
	}
	plain := write("web.env")
	if _, notes := load(plain); !strings.Contains(strings.Join(notes, "\n"),
		"services.web.env_file[0]: `docker stack deploy` gives other values to COMMENT, PASSWORD, QUOTED, as it") {
		t.Errorf("notes %q", notes)
	}
	raw, notes := load(write("[{path: web.env, format: raw}]"))
	if len(notes) > 0 {
		t.Errorf("notes %q", notes)
	}
	docker, stderr, err := dockerDeploy(t, "s", plain, "GIVEN=1")
	if err != nil {
		t.Fatalf("%v: %s", err, stderr)
	}
	theirs := docker.services["web"].TaskTemplate.ContainerSpec.Env
	slices.Sort(theirs)
	if diff := cmp.Diff(theirs, raw); diff != "" {
		t.Errorf("-docker +skep: %s", diff)
	}
}

func TestStackName(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "My.App")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "compose.yaml")
	if err := os.WriteFile(file, []byte("services: {web: {image: x}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Load(t.Context(), Options{Files: []string{file}})
	if err != nil || s.Name != "myapp" {
		t.Errorf("name of the directory: %v, %v", s, err)
	}
	s, err = Load(t.Context(), Options{Files: []string{file}, Name: "shop"})
	if err != nil || s.Services[0].Spec.Name != "shop_web" {
		t.Errorf("given name: %v, %v", s, err)
	}
	_, err = Load(t.Context(), Options{Files: []string{file}, Name: "Not Good"})
	if err == nil {
		t.Error("a bad name was accepted")
	}
	if _, err := Load(t.Context(), Options{Files: []string{filepath.Join(dir, "none.yaml")}}); err == nil ||
		!strings.Contains(err.Error(), "none.yaml") {
		t.Errorf("missing file: %v", err)
	}
}

func FuzzTmpfs(f *testing.F) {
	f.Add("/run:size=64m,mode=1777")
	f.Add("/run")
	f.Add("run:ro")
	f.Add("/a:size=")
	f.Fuzz(func(t *testing.T, text string) {
		m, err := tmpfs("x", text)
		if err == nil && !filepath.IsAbs(m.Target) {
			t.Errorf("%q gives target %q", text, m.Target)
		}
	})
}

// sameAnywhere compares stacks that were loaded from different directories.
func sameAnywhere() cmp.Option {
	return cmp.Options{
		cmpopts.EquateComparable(netip.Addr{}), cmpopts.IgnoreFields(Stack{}, "Dir", "Inputs.Files"),
		cmpopts.IgnoreFields(EnvFile{}, "Path"),
	}
}
