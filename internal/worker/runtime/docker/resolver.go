package docker

import (
	"fmt"
	"strings"
)

// ResolverFile returns the text of a container's /etc/resolv.conf. The search list "." stands for none, as on Docker's
// command line.
func ResolverFile(servers, search, options []string) string {
	var b strings.Builder
	for _, server := range servers {
		fmt.Fprintf(&b, "nameserver %s\n", server)
	}
	if len(search) > 0 && (len(search) != 1 || search[0] != ".") {
		fmt.Fprintf(&b, "search %s\n", strings.Join(search, " "))
	}
	if len(options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(options, " "))
	}
	return b.String()
}
