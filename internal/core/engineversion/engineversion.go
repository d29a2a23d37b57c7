// Package engineversion converts between the version of Skep and the one that its Docker API reports. It has no state,
// and is shared by the daemon and the clients for other systems.
package engineversion

import "strings"

// dockerVersion is the first release of Docker Engine that serves API 1.55.
const dockerVersion = "29.6.0"

// skepMark separates Docker's version from Skep's.
const skepMark = "+skep."

// Of returns the version that the Docker API reports for a version of Skep, such as
// 29.6.0+skep.0.27.0.47ddac7 for 0.27.0+47ddac7. Clients compare it with the releases of Docker, and ignore what
// follows the plus.
func Of(skep string) string {
	return dockerVersion + skepMark + strings.Replace(skep, "+", ".", 1)
}

// Skep is the inverse of Of. It returns other versions, such as those of Skep before 0.27.0, as they
// are.
func Skep(engine string) string {
	_, skep, found := strings.Cut(engine, skepMark)
	if !found {
		return engine
	}
	if parts := strings.SplitN(skep, ".", 4); len(parts) == 4 {
		return strings.Join(parts[:3], ".") + "+" + parts[3]
	}
	return skep
}
