package lifecycle

import "github.com/skep-dev/skep/api"

// Hostname returns the hostname of a task's container on a node, with templates expanded as in Expand. It is empty if
// the container uses its short ID as its hostname.
func Hostname(task *api.Task, node TemplateNode) (string, error) {
	return expandWith(task.GetSpec().GetContainer().GetHostname(), dataOf(task, node), nil)
}
