package docker

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
)

// ParseLink reads "CONTAINER[:ALIAS]", as `docker run --link` has it, and "/CONTAINER:/OWN-NAME/ALIAS", as inspect
// shows it.
func ParseLink(text string) (name, alias string, err error) {
	name, alias, named := strings.Cut(strings.TrimPrefix(text, "/"), ":")
	if !named {
		alias = name
	}
	alias = path.Base(alias)
	if name == "" || alias == "." || alias == "/" || strings.Contains(alias, ":") {
		return "", "", model.Errorf(model.Invalid, "invalid format for links: %q: want CONTAINER or CONTAINER:ALIAS", text)
	}
	// The alias becomes a word of /etc/hosts.
	if strings.ContainsFunc(alias, func(r rune) bool { return r == '#' || unicode.IsSpace(r) || unicode.IsControl(r) }) {
		return "", "", model.Errorf(model.Invalid, "invalid alias in link %q: a name has no spaces and no #", text)
	}
	return name, alias, nil
}

// LinkEnvironment returns the environment variables that a container gets for a linked container at the given address.
// own is the name of the container that has the link.
func LinkEnvironment(own, alias, address string, to *container.Config) []string {
	prefix := strings.ToUpper(strings.ReplaceAll(alias, "-", "_"))
	var out []string
	ports := slices.SortedFunc(maps.Keys(to.ExposedPorts), func(a, b network.Port) int {
		return cmp.Or(cmp.Compare(a.Num(), b.Num()), cmp.Compare(a.Proto(), b.Proto()))
	})
	for i, p := range ports {
		proto := string(p.Proto())
		url := proto + "://" + address + ":" + p.Port()
		if i == 0 {
			out = append(out, prefix+"_PORT="+url)
		}
		at := prefix + "_PORT_" + p.Port() + "_" + strings.ToUpper(proto)
		out = append(out, at+"="+url, at+"_ADDR="+address, at+"_PORT="+p.Port(), at+"_PROTO="+proto)
	}
	out = append(out, prefix+"_NAME=/"+own+"/"+alias)
	for _, kv := range to.Env {
		if name, _, set := strings.Cut(kv, "="); set && name != "HOME" && name != "PATH" {
			out = append(out, prefix+"_ENV_"+kv)
		}
	}
	return out
}
