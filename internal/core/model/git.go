package model

const (
	// GitImage is the image of the jobs of `skep git`. Each node provides it from its own programs, so it is never pulled,
	// copied or subject to the rules for images.
	GitImage = "skep.invalid/git:1"
	// GitLabel is the engine label of the nodes that provide GitImage. Its value is their version of Skep.
	GitLabel = "skep.git"
)
