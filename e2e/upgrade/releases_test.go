package upgrade

import "path/filepath"

// The commits of the releases that the tests begin with.
const (
	release01  = "49b6e73"
	release05  = "99d0833"
	release016 = "b4c07f7d"
	release025 = "a6cec995"
	release10  = "d4d53a4e"
)

// withClient returns a script in which the command skep is another program.
func withClient(program, script string) string {
	return "PATH=" + filepath.Dir(program) + ":$PATH\n" + script
}
