package model

const (
	// GitImage is the image of the jobs of `skep git`. Each node provides it from its own programs, so it is never pulled,
	// copied or subject to the rules for images.
	GitImage = "skep.invalid/git:1"
	// GitJobPrefix begins the names of those jobs. It puts them outside of their stacks, so that a repository can neither
	// change nor enter its job.
	GitJobPrefix = "skep-git_"
	// GitLabel is the engine label of the nodes that provide GitImage. Its value is their version of Skep.
	GitLabel = "skep.git"
)
