package grants

import (
	"errors"
	"fmt"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// DaemonPathsLabel is the engine label that lists, separated by colons, the paths of a node's daemon that are not
// Protected by their names, such as a custom data root.
const DaemonPathsLabel = "skep.daemon-paths"

// maxPath is the length of the longest path on Linux.
const maxPath = 4095

var objectName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,254}$`)

// protectedDirs returns the directories in which even read access can give control of a node or of other stacks.
func protectedDirs() []string {
	return append(hostpath.SystemDirs(), "/var/lib/skep", "/var/lib/containerd", "/root/.ssh")
}

// programDirs returns the directories whose files a node runs as root.
func programDirs() []string {
	return strings.Fields(`/bin /boot /lib /lib64 /sbin /usr/bin /usr/lib /usr/lib64 /usr/libexec /usr/sbin
		/usr/local/bin /usr/local/lib /usr/local/libexec /usr/local/sbin /var/spool/cron`)
}

// Protected reports whether a path is in a directory that no grant may overlap.
func Protected(p string) bool {
	return slices.ContainsFunc(protectedDirs(), func(dir string) bool { return hostpath.Within(dir, p) })
}

// Normal returns a copy of a grant in the form in which it is stored.
func Normal(g *skepv1.StackGrant) *skepv1.StackGrant {
	normal := &skepv1.StackGrant{Stack: stackname.Key(g.GetStack()), Kind: g.GetKind(), Name: g.GetName(), ReadOnly: g.GetReadOnly()}
	switch {
	case g.GetKind() == Mount && g.GetName() != "/":
		normal.Name = strings.TrimSuffix(g.GetName(), "/")
	case g.GetKind() == Network, g.GetKind() == Backups:
		normal.Name = strings.ToLower(g.GetName())
	}
	return normal
}

// Read validates a grant by itself, and returns its normal form.
func Read(given *skepv1.StackGrant) (*skepv1.StackGrant, error) {
	g := Normal(given)
	if err := check(g); err != nil {
		return nil, refusal(g, err)
	}
	return g, nil
}

func refusal(g *skepv1.StackGrant, cause error) error {
	return model.Invalidf("%.200q cannot be granted: %v", Describe(g), cause)
}

func check(g *skepv1.StackGrant) error {
	switch kind, name := g.GetKind(), g.GetName(); {
	case !slices.Contains(Kinds(), kind):
		return fmt.Errorf("choose from %s", strings.Join(Kinds(), ", "))
	case !stackname.Valid(g.GetStack()):
		return fmt.Errorf("%.100q is not a valid stack name: give it as `skep ls` shows it, without patterns", g.GetStack())
	case kind == Mount:
		return checkPath(name, g.GetReadOnly())
	case g.GetReadOnly():
		return errors.New("only a mount can be read-only")
	case kind == DefaultCapabilities && name != "":
		return errors.New("it takes no name")
	case kind == Backups && !stackname.Valid(name):
		return errors.New("give the exact name of a stack, without patterns")
	case kind != DefaultCapabilities && !objectName.MatchString(name):
		return fmt.Errorf("give the exact name of the %s, without patterns, templates or options", kind)
	case kind == Network && (netspec.PredefinedNetwork(name) || name == "ingress" || name == "docker_gwbridge"):
		return errors.New("it is predefined: name a network that an admin or a stack creates")
	}
	return nil
}

func checkPath(p string, readOnly bool) error {
	isPrintable := utf8.ValidString(p) && !strings.ContainsFunc(p, func(r rune) bool { return !unicode.IsPrint(r) })
	isLiteral := !strings.ContainsAny(p, ":*`") && !strings.Contains(p, "{{") && p == strings.TrimSpace(p)
	switch {
	case !path.IsAbs(p) || p != path.Clean(p) || len(p) > maxPath || !isPrintable || !isLiteral:
		return errors.New("give an exact absolute path, without .., patterns, templates or options other than :ro")
	case strings.HasSuffix(p, ".sock"):
		return errors.New("a socket can give control of the node: have an admin deploy the service, or use the label skep.api")
	}
	if dir := overlapping(protectedDirs(), p); dir != "" {
		return fmt.Errorf("access to %s can give control of the node: use another path, or have an admin deploy the service", dir)
	}
	if dir := overlapping(programDirs(), p); dir != "" && !readOnly {
		return fmt.Errorf("the node runs programs from %s: mount it read-only, or use another path", dir)
	}
	return nil
}

// overlapping returns the first of some directories that is p, contains it, or is below it; otherwise "".
func overlapping(dirs []string, p string) string {
	if i := slices.IndexFunc(dirs, func(dir string) bool { return path.IsAbs(dir) && hostpath.Overlap(dir, p) }); i >= 0 {
		return dirs[i]
	}
	return ""
}

// DaemonPath returns a path in the DaemonPathsLabel of a node that overlaps p, or "".
func DaemonPath(d *api.NodeDescription, p string) string {
	return overlapping(strings.Split(d.GetEngine().GetLabels()[DaemonPathsLabel], ":"), p)
}

// CheckNodes rejects the grant of a path for which a node has a DaemonPath.
func CheckNodes(g *skepv1.StackGrant, nodes iter.Seq[*api.Node]) error {
	if g.GetKind() != Mount {
		return nil
	}
	for n := range nodes {
		if own := DaemonPath(n.GetDescription(), g.GetName()); own != "" {
			return refusal(g, fmt.Errorf("%s belongs to the daemon of node %s: use another path", own, model.NodeName(n)))
		}
	}
	return nil
}

// CheckNesting rejects a path below a writable one, where a task could replace it with a link to any path of the node.
func (l List) CheckNesting() error {
	mounts := l.Where(func(g *skepv1.StackGrant) bool { return g.GetKind() == Mount })
	for _, outer := range mounts {
		for _, inner := range mounts {
			if !outer.GetReadOnly() && strings.HasPrefix(inner.GetName(), outer.GetName()+"/") {
				return model.Invalidf("%s for stack %s cannot be granted together with write access to %s for stack %s, "+
					"whose tasks could replace it with a symbolic link: use only the outer path, or paths that are not nested",
					inner.GetName(), inner.GetStack(), outer.GetName(), outer.GetStack())
			}
		}
	}
	return nil
}
