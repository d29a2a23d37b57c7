package upgrade

import "testing"

const notesStack = `
services:
  app:
    image: IMAGE
    volumes: [/notes]
    deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
`

// anonymousScenario has a task that has written to an anonymous volume. The next deployment must pass its files on, and a
// rollback of that must keep them.
func anonymousScenario(t *testing.T, s *servers) scenario {
	const deploy, showNote = "skep deploy --name notes --resolve-image never --wait", "skep exec notes_app cat /notes/a </dev/null"
	project := s.newProject(t)
	project.Write(t, "compose.yaml", notesStack)
	project.Sh(t, withClient(s.old, deploy+"; skep exec notes_app sh -c 'echo remembered >/notes/a'"))

	upgraded := func(t *testing.T) {
		project.Want(t, showNote, "remembered")
		project.Want(t, "sed -i '/image:/a\\    environment: [RELEASE=2]' compose.yaml; "+deploy+"; "+showNote, "remembered")
		project.Want(t, deploy, "unchanged service notes_app")
		project.Want(t, "skep restart notes_app; "+showNote, "remembered")
		project.Want(t, "skep rollback notes; "+showNote, "remembered")
	}
	return scenario{name: "anonymous volume", upgraded: upgraded}
}
