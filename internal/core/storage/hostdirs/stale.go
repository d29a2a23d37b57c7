package hostdirs

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// StaleLabel is the engine label that lists the directories which a stopped Docker Engine has left on a node.
const StaleLabel = "skep.stale-docker-dirs"

// maxStaleNodes bounds the nodes that a message names.
const maxStaleNodes = 5

// StaleMounts describes each directory of a stopped Docker Engine that a service mounts on some of the nodes.
func StaleMounts(spec *api.ServiceSpec, nodes iter.Seq[*api.Node]) (texts []string) {
	for _, dir := range hostpath.DockerDirs() {
		if !slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return m.GetType() == api.Mount_BIND && hostpath.DockerDir(m.GetSource()) == dir
		}) {
			continue
		}
		var names []string
		for n := range nodes {
			if slices.Contains(secretspec.ListOf(n.GetDescription().GetEngine().GetLabels()[StaleLabel]), dir) {
				names = append(names, model.NodeName(n))
			}
		}
		slices.Sort(names)
		names = slices.Compact(names)
		if len(names) > 0 {
			texts = append(texts, fmt.Sprintf("service %s mounts %s, which is stale on node %s: it has the data of a Docker Engine that "+
				"does not run. Rename that directory there and run `skep restart %[1]s`; the mount then leads to Skep's data",
				spec.GetAnnotations().GetName(), dir, strings.Join(names[:min(len(names), maxStaleNodes)], ", ")))
		}
	}
	return texts
}
