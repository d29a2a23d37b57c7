package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/solver/pb"
	sourcepolicy "github.com/moby/buildkit/sourcepolicy/pb"
)

// options are what the query of POST /build says, in BuildKit's terms.
type options struct {
	// frontend are the attributes of the Dockerfile frontend.
	frontend map[string]string
	// inputs are the context and the Dockerfile, where they are not what an attribute names.
	inputs map[string]*pb.Definition
	// names are those that the result gets.
	names []string
	cache []*controlapi.CacheOptionsEntry
	// outputs replace the node's images as the place for results.
	outputs []*controlapi.Exporter
	quiet   bool
	// sources limits where the build reads from; nil for no limit.
	sources *sourcepolicy.Policy
}

// parseOptions reads a query. Its parameters are those of the Docker API; each is either applied or rejected.
// hostGateway is the address that host-gateway resolves to.
func parseOptions(q url.Values, hostGateway string) (*options, error) {
	o := &options{frontend: map[string]string{}, names: q["t"], quiet: isTrue(q.Get("q"))}
	// These parameters differ from BuildKit's attributes only in name.
	for from, to := range map[string]string{
		"dockerfile": "filename", "target": "target", "platform": "platform", "cgroupparent": "cgroup-parent",
		"cpusetcpus": "cpusetcpus", "cpusetmems": "cpusetmems",
	} {
		if v := q.Get(from); v != "" {
			o.frontend[to] = v
		}
	}
	for from, to := range map[string]string{
		"memory": "memory", "memswap": "memswap", "cpushares": "cpushares", "cpuperiod": "cpuperiod",
		"cpuquota": "cpuquota", "shmsize": "shm-size",
	} {
		v := q.Get(from)
		if v == "" || v == "0" { // clients send zero for unset options
			continue
		}
		if _, err := strconv.ParseInt(v, 10, 64); err != nil {
			return nil, badRequest("invalid %s: %q is not a number", from, v)
		}
		o.frontend[to] = v
	}
	if isTrue(q.Get("nocache")) {
		o.frontend["no-cache"] = ""
	}
	if isTrue(q.Get("pull")) {
		o.frontend["image-resolve-mode"] = "pull"
	}
	if isTrue(q.Get("squash")) {
		return nil, badRequest("squash is not supported: use a multi-stage build to leave files out of an image")
	}
	if len(q["securityopt"]) > 0 && q.Get("securityopt") != "[]" && q.Get("securityopt") != "null" {
		return nil, badRequest("the daemon on this platform does not support setting security options on build")
	}
	mode := q.Get("networkmode")
	switch {
	case mode == "" || mode == "default" || mode == "bridge":
		mode = ""
	case mode == "host" || mode == "none":
		o.frontend["force-network-mode"], mode = mode, ""
	case strings.HasPrefix(mode, "container:"):
		return nil, badRequest("network mode %q not supported by buildkit: use default, host, none or the name of a network", mode)
	}
	if err := o.parseLists(q, hostGateway); err != nil {
		return nil, err
	}
	if mode != "" {
		const chosen = "build-arg:BUILDKIT_SANDBOX_HOSTNAME" // which would replace the attribute
		o.frontend["hostname"] = markNetwork(mode, o.frontend[chosen])
		delete(o.frontend, chosen)
	}
	return o, nil
}

// parseLists reads the parts of a query that are JSON.
func (o *options) parseLists(q url.Values, hostGateway string) error {
	var args map[string]*string // null for one that is named without a value
	var labels map[string]string
	var cacheFrom []string
	var ulimits []struct {
		Name       string
		Soft, Hard int64
	}
	var outputs []struct {
		Type  string
		Attrs map[string]string
	}
	for name, into := range map[string]any{
		"buildargs": &args, "labels": &labels, "cachefrom": &cacheFrom, "ulimits": &ulimits, "outputs": &outputs,
	} {
		if text := q.Get(name); text != "" {
			if err := json.Unmarshal([]byte(text), into); err != nil {
				return badRequest("error reading %s: %v", name, err)
			}
		}
	}
	for k, v := range args {
		if v != nil {
			o.frontend["build-arg:"+k] = *v
		}
	}
	for k, v := range labels {
		o.frontend["label:"+k] = v
	}
	for _, ref := range cacheFrom {
		o.cache = append(o.cache, &controlapi.CacheOptionsEntry{Type: "registry", Attrs: map[string]string{"ref": ref}})
	}
	var limits []string
	for _, u := range ulimits {
		limits = append(limits, fmt.Sprintf("%s=%d:%d", u.Name, u.Soft, u.Hard))
	}
	if len(limits) > 0 {
		o.frontend["ulimit"] = strings.Join(limits, ",")
	}
	hosts := slices.Clone(q["extrahosts"])
	if len(hosts) == 1 && strings.HasPrefix(hosts[0], "[") { // as docker-py sends them
		text := hosts[0]
		hosts = nil
		if err := json.Unmarshal([]byte(text), &hosts); err != nil {
			return badRequest("error reading extrahosts: %v", err)
		}
	}
	for i, h := range hosts {
		name, addr, ok := strings.Cut(h, ":")
		if !ok || name == "" {
			return badRequest("bad format for add-host: %q", h)
		}
		if addr == "host-gateway" {
			addr = hostGateway
		}
		hosts[i] = name + "=" + strings.Trim(addr, "[]")
	}
	if len(hosts) > 0 {
		o.frontend["add-hosts"] = strings.Join(hosts, ",")
	}
	for _, out := range outputs {
		o.outputs = append(o.outputs, &controlapi.Exporter{Type: out.Type, Attrs: out.Attrs})
	}
	return nil
}

// onlyImagesAnd returns a policy that refuses all downloads except images and one context. This process would make
// them, in the host's network.
func onlyImagesAnd(contextURL string) *sourcepolicy.Policy {
	rule := func(action sourcepolicy.PolicyAction, pattern string) *sourcepolicy.Rule {
		return &sourcepolicy.Rule{Action: action, Selector: &sourcepolicy.Selector{Identifier: pattern, MatchType: sourcepolicy.MatchType_REGEX}}
	}
	return &sourcepolicy.Policy{Version: 1, Rules: []*sourcepolicy.Rule{
		rule(sourcepolicy.PolicyAction_DENY, "^"),
		rule(sourcepolicy.PolicyAction_ALLOW, "^(docker-image://|"+regexp.QuoteMeta(contextURL)+")"),
	}}
}

// isTrue reads a flag as Docker's API does: every value is true except the false ones.
func isTrue(text string) bool {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}
