package admissionrules

// LabelClasses is for the test that imports package labels, which imports this one.
func LabelClasses() map[string]Class { return labelClasses() }
