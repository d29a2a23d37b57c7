package upgrades

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// listObjects returns a sorted line for each object of a state. It has names instead of IDs, and no timestamps.
func listObjects(s *store.Snapshot) []string {
	var lines []string
	add := func(text string, values ...any) { lines = append(lines, fmt.Sprintf(text, values...)) }
	for n := range s.Nodes() {
		add("node %s %s %s", nameOf(n), n.GetRole(), format(n.GetSpec()))
	}
	for n := range s.Networks() {
		add("network %s %s %s", nameOf(n), n.GetDriverState().GetName(), format(n.GetIpam()))
	}
	for secret := range s.Secrets() {
		add("secret %s %q", nameOf(secret), secret.GetSpec().GetData())
	}
	for config := range s.Configs() {
		add("config %s %q", nameOf(config), config.GetSpec().GetData())
	}
	for service := range s.Services() {
		add("service %s %s", nameOf(service), describeService(service.GetSpec()))
	}
	for task := range s.Tasks() {
		add("task %s.%d on %q %s, desired %s",
			task.GetServiceId(), task.GetSlot(), task.GetNodeId(), task.GetStatus().GetState(), task.GetDesiredState())
	}
	for r := range s.Resources() {
		lines = append(lines, describeRecord(r)...)
	}
	names := namesByID(s)
	for i, line := range lines {
		lines[i] = names.Replace(line)
	}
	slices.Sort(lines)
	return lines
}

func describeService(spec *api.ServiceSpec) string {
	container := spec.GetTask().GetContainer()
	image, _, _ := strings.Cut(container.GetImage(), "@")
	words := []string{image}
	for _, mount := range container.GetMounts() {
		words = append(words, "mount="+mount.GetSource())
	}
	for _, secret := range container.GetSecrets() {
		words = append(words, "secret="+secret.GetSecretId())
	}
	for _, config := range container.GetConfigs() {
		words = append(words, "config="+config.GetConfigId())
	}
	for _, network := range spec.GetTask().GetNetworks() {
		words = append(words, "network="+network.GetTarget())
	}
	for key, value := range spec.GetAnnotations().GetLabels() {
		if strings.HasPrefix(key, "skep.") {
			words = append(words, key+"="+value)
		}
	}
	slices.Sort(words[1:])
	return strings.Join(words, " ")
}

// namesByID replaces the IDs of the objects that records refer to.
func namesByID(s *store.Snapshot) *strings.Replacer {
	var pairs []string
	for _, table := range []model.Table{model.Nodes, model.Networks, model.Secrets, model.Configs, model.Services} {
		for o := range s.All(table) {
			pairs = append(pairs, o.GetId(), nameOf(o))
		}
	}
	for id := range s.Cluster().GetBlacklistedCertificates() {
		pairs = append(pairs, id, "removed-node")
	}
	return strings.NewReplacer(pairs...)
}

func nameOf(o model.Object) string {
	n, ok := o.(*api.Node)
	if ok {
		return n.GetDescription().GetHostname()
	}
	return model.NameOf(o)
}
