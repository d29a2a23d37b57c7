// Package routespec has the labels of the HTTPS router that packages below core/routes need.
package routespec
