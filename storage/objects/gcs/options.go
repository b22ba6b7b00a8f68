// Package gcs keeps objects in Google Cloud Storage, by its JSON API.
package gcs

// Options say how to reach the service.
type Options struct {
	// ServiceAccount is the content of a file with credentials; empty for those of the
	// environment, the user or the machine.
	ServiceAccount string
	// Endpoint is empty for Google's, or for the emulator of STORAGE_EMULATOR_HOST.
	Endpoint string
}
