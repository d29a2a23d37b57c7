package cmdutil

import "regexp"

var (
	transportPrefix = regexp.MustCompile(`Error response from daemon: |rpc error: code = \w+ desc = `)
	// requestPrefix matches the request that Go's HTTP client names before an error of this package or of sshconn.
	requestPrefix = regexp.MustCompile(`(?:error during connect: )?[A-Z][a-z]+ "https?://[^"]*": (?:net/http: [^:]*: )?` +
		`(the daemon at |no manager is available|connect to ssh://)`)
)

// ErrorText removes from the text of an error the prefixes that Docker's client and gRPC add to it.
func ErrorText(text string) string {
	return requestPrefix.ReplaceAllString(transportPrefix.ReplaceAllString(text, ""), "$1")
}
