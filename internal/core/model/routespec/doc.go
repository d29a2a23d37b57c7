// Package routespec has the labels of the HTTPS router that packages below core/https/routes need.
// It has no state, and leaves decisions to the packages that import it.
package routespec
