package main

import (
	"encoding/base64"
	"net/url"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestOptions(t *testing.T) {
	tests := []struct {
		query string
		want  map[string]string
		err   string
	}{
		{query: "", want: map[string]string{}},
		{
			query: `dockerfile=D&target=t&nocache=1&pull=1&networkmode=none&buildargs={"a":"1","b":null}&labels={"l":"2"}&shmsize=0&memory=64000000`,
			want: map[string]string{
				"filename": "D", "target": "t", "no-cache": "", "image-resolve-mode": "pull", "force-network-mode": "none",
				"build-arg:a": "1", "label:l": "2", "memory": "64000000",
			},
		},
		{
			query: `ulimits=[{"Name":"nofile","Soft":1,"Hard":2}]&extrahosts=a:1.2.3.4&extrahosts=b:host-gateway`,
			want:  map[string]string{"ulimit": "nofile=1:2", "add-hosts": "a=1.2.3.4,b=10.0.0.1"},
		},
		{query: `extrahosts=["a:[::1]"]`, want: map[string]string{"add-hosts": "a=::1"}},
		{query: "extrahosts=a", err: `bad format for add-host: "a"`},
		{query: "buildargs=x", err: "error reading buildargs: invalid character 'x' looking for beginning of value"},
		{query: "memory=much", err: `invalid memory: "much" is not a number`},
		{query: "networkmode=mine", want: map[string]string{"hostname": markNetwork("mine", "")}},
		{query: `networkmode=mine&buildargs={"BUILDKIT_SANDBOX_HOSTNAME":"me"}`, want: map[string]string{"hostname": markNetwork("mine", "me")}},
		{
			query: "networkmode=container:x",
			err:   `network mode "container:x" not supported by buildkit: use default, host, none or the name of a network`,
		},
		{query: "squash=1", err: "squash is not supported: use a multi-stage build to leave files out of an image"},
	}
	for _, tt := range tests {
		q, err := url.ParseQuery(tt.query)
		if err != nil {
			t.Fatal(err)
		}
		o, err := parseOptions(q, "10.0.0.1")
		if tt.err != "" {
			if err == nil || err.Error() != tt.err {
				t.Errorf("%s: %v, want %s", tt.query, err, tt.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", tt.query, err)
			continue
		}
		if diff := cmp.Diff(tt.want, o.frontend); diff != "" {
			t.Errorf("%s: %s", tt.query, diff)
		}
	}
}

// TestNamedNetwork: steps get the host name without the mark, and their network with the context.
func TestNamedNetwork(t *testing.T) {
	for marked, want := range map[string][2]string{
		"": {}, "host": {"", "host"}, markNetwork("mine", ""): {"mine", ""}, markNetwork("mine", "host"): {"mine", "host"},
		"skep-network:other/": {"", "skep-network:other/"}, // as a Dockerfile could write it
	} {
		ctx, hostname := withNetwork(t.Context(), marked)
		if name, _ := ctx.Value(networkKey{}).(string); name != want[0] || hostname != want[1] {
			t.Errorf("%q: network %q, host name %q", marked, name, hostname)
		}
	}
}

func TestCompleteNames(t *testing.T) {
	for names, want := range map[string]string{
		"": "", "x": "docker.io/library/x:latest", "x:1,r.example:5000/y": "docker.io/library/x:1,r.example:5000/y:latest",
	} {
		if got, err := completeNames(names); err != nil || got != want {
			t.Errorf("%q: %q %v", names, got, err)
		}
	}
	for _, bad := range []string{"X", "x,", "x@sha256:b6300e37aab0a601789449877910d057415d190dd9f8e131ecc9ae347ea77fa9"} {
		if got, err := completeNames(bad); err == nil {
			t.Errorf("%q: %q", bad, got)
		}
	}
}

func TestCredentials(t *testing.T) {
	text := `{"https://index.docker.io/v1/":{"username":"hub"},"r.example:5000":{"username":"r"}}`
	for _, encoding := range []*base64.Encoding{base64.StdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
		c, err := parseCredentials(encoding.EncodeToString([]byte(text)))
		if err != nil {
			t.Fatal(err)
		}
		for host, want := range map[string]string{"registry-1.docker.io": "hub", "r.example:5000": "r", "other.example": ""} {
			if got, err := c.find(t.Context(), host, nil, nil); err != nil || got.Username != want {
				t.Errorf("%s: %q %v", host, got.Username, err)
			}
		}
	}
	if c, err := parseCredentials(""); err != nil || len(c) != 0 {
		t.Errorf("no header: %v %v", c, err)
	}
	if _, err := parseCredentials("secret!"); err == nil || err.Error() != "the X-Registry-Config header is not base64-encoded JSON" {
		t.Errorf("bad header: %v", err)
	}
}

func TestPruneRequest(t *testing.T) {
	now := time.Unix(1000, 0)
	p, err := parsePrune(url.Values{"all": {"1"}, "keep-storage": {"5"}, "filters": {`{"until":{"24h":true},"type":["regular"]}`}}, now)
	if err != nil {
		t.Fatal(err)
	}
	if !p.GetAll() || p.GetReservedSpace() != 5 || p.GetKeepDuration() != int64(24*time.Hour) ||
		len(p.GetFilter()) != 1 || p.GetFilter()[0] != "type==regular" {
		t.Errorf("%v", p)
	}
	p, err = parsePrune(url.Values{"filters": {`{"until":["990"]}`}}, now)
	if err != nil || p.GetKeepDuration() != int64(10*time.Second) {
		t.Errorf("until a time: %v %v", p, err)
	}
	for _, bad := range []url.Values{
		{"filters": {`{"x":["y"]}`}}, {"filters": {"x"}}, {"keep-storage": {"x"}}, {"filters": {`{"until":["x"]}`}},
	} {
		if p, err := parsePrune(bad, now); err == nil {
			t.Errorf("%v: %v", bad, p)
		}
	}
}

func FuzzSteps(f *testing.F) {
	f.Add("ARG A\nFROM x AS b\nRUN y\nFROM b\nENV a=b\nCOPY --from=b /x /y", "b")
	f.Add("FROM", "")
	f.Fuzz(func(t *testing.T, dockerfile, target string) {
		for _, s := range parseSteps(dockerfile, target) {
			if s.text == "" {
				t.Errorf("empty step: %q", dockerfile)
			}
		}
	})
}

func FuzzRequest(f *testing.F) {
	f.Add(`t=x&buildargs={"a":null}&extrahosts=["a:1.2.3.4"]`, "e30=", `{"until":{"24h":true}}`, "x:1")
	f.Add("memory=-1&ulimits=[{}]", "", "[]", "@")
	f.Fuzz(func(t *testing.T, query, header, filters, name string) {
		q, err := url.ParseQuery(query)
		if err != nil {
			return
		}
		if o, err := parseOptions(q, ""); err == nil && o.frontend == nil {
			t.Errorf("%q: no options", query)
		}
		if c, err := parseCredentials(header); err == nil && c == nil && header != "" {
			t.Logf("%q: no credentials", header) // JSON's null
		}
		if p, err := parsePrune(url.Values{"filters": {filters}}, time.Unix(0, 0)); err == nil && len(p.GetFilter()) > 1 {
			t.Errorf("%q: %v", filters, p)
		}
		if named, err := parseName(name); err == nil {
			if again, err := parseName(named.String()); err != nil || again.String() != named.String() {
				t.Errorf("%q: %q, then %q %v", name, named, again, err)
			}
		}
	})
}
