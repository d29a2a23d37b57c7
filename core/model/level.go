package model

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-dev/skep/api"
)

// Level numbers what the records of a swarm's state can be. Managers of several versions of Skep
// work together, so a swarm has the newest level that all its managers know. Nobody writes what
// belongs to a newer one: store.Snapshot.Allows says whether one may.
type Level uint32

const (
	// LevelBase is what managers know that announce no level: those of Skep 0.2.0 and before.
	LevelBase Level = 1
	// LevelStops is known to managers that stop when they meet something newer than they are.
	// Those before skipped it, and had another state than the others from then on.
	LevelStops Level = 2
	// LevelClients is what people with Docker's files and tools need beyond Docker's own records.
	LevelClients Level = 3
	// LevelPolicies is what an administrator says about who may do what, what may run, and who may
	// talk to whom.
	LevelPolicies Level = 4
	// LevelSafety adds the records that protect the data and the releases of applications.
	LevelSafety Level = 5
	// LevelHosts adds what differs between hosts: ports that are bound to an address, and the timing of elections.
	LevelHosts Level = 6

	// LevelNewest is what this program knows.
	LevelNewest = LevelHosts
)

// LevelNews is what a level brings.
type LevelNews struct {
	Level Level
	// Since is the first version of Skep that knows the level; "" for LevelBase.
	Since string
	// Kinds are the kinds of Skep's own resources that the level brings.
	Kinds []string
	// Fields are the fields that the level brings, by their full names. Users cannot set them
	// before, and whoever else writes them asks Allows. Those of ReportedFields are
	// not among them.
	Fields []protoreflect.FullName
}

// Levels returns all levels from LevelBase on. What the first one has is all that is not listed.
func Levels() []LevelNews {
	return []LevelNews{
		{Level: LevelBase, Kinds: []string{
			"skep.heartbeat", "skep.join-token", "skep.key-rotation", "skep.unlock-peers",
		}},
		{Level: LevelStops, Since: "0.3.0", Kinds: []string{LevelKind}},
		{Level: LevelClients, Since: "0.4.0", Kinds: []string{ConsentKind, "skep.images", "skep.registry-login"}},
		{Level: LevelPolicies, Since: "0.5.0", Kinds: []string{AdmissionKind, RevisionKind, StackKind, UserKind, UserAuthorityKind, NetPolicyKind, TrustKind, SignaturesKind, LimitKind, DefaultsKind}},
		{Level: LevelSafety, Since: "0.6.0", Kinds: []string{SlotVolumesKind}},
		{Level: LevelHosts, Since: "0.7.0"},
	}
}

// ReportedFields returns the fields of the state that LevelBase did not have and that only nodes
// report, by their full names. Every manager keeps them, so they need no level.
func ReportedFields() []protoreflect.FullName { return nil }

// SlotVolumesKind is the kind of the resources that record which node holds the volumes of a service's slot.
const SlotVolumesKind = "skep.volumes"

// LevelKind is the kind, and the name, of the resource that says which level the swarm has.
const LevelKind = "skep.level"

// LevelLabel is the engine label by which a node announces the level that it knows as a manager.
const LevelLabel = "skep.level"

// LevelOf returns the level that a node knows, by its description.
func LevelOf(d *api.NodeDescription) Level {
	n, err := strconv.ParseUint(d.GetEngine().GetLabels()[LevelLabel], 10, 32)
	if err != nil {
		return LevelBase
	}
	return max(Level(n), LevelBase)
}

// Manages reports whether a node is a manager, is to become one, or has not yet ceased to be one.
func Manages(n *api.Node) bool {
	return n.GetRole() == api.NodeRole_MANAGER || n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER
}

// CommonLevel returns the newest level that all managers among the nodes know, the newest that any
// of them knows, and the managers that do not know the latter.
func CommonLevel(nodes iter.Seq[*api.Node]) (common, newest Level, behind []*api.Node) {
	var managers []*api.Node
	for n := range nodes {
		if Manages(n) {
			managers = append(managers, n)
			newest = max(newest, LevelOf(n.GetDescription()))
		}
	}
	common = newest
	for _, n := range managers {
		if l := LevelOf(n.GetDescription()); l < newest {
			common, behind = min(common, l), append(behind, n)
		}
	}
	return max(common, LevelBase), max(newest, LevelBase), behind
}

// SinceVersion returns the first version of Skep that knows a level, "" for a level that this program
// does not know.
func SinceVersion(l Level) string {
	for _, news := range Levels() {
		if news.Level == l {
			return news.Since
		}
	}
	return ""
}

// KindLevel returns the level that brings a kind of Skep's own resources; ok is false for a kind that
// is in no level.
func KindLevel(kind string) (l Level, ok bool) {
	for _, news := range Levels() {
		if slices.Contains(news.Kinds, strings.ToLower(kind)) {
			return news.Level, true
		}
	}
	return 0, false
}
