// Package gcs stores objects in Google Cloud Storage, using its JSON API. Other programs may import it, to use with package
// objects.
package gcs

// Options configures the connection to GCS.
type Options struct {
	// ServiceAccount is the content of a JSON credentials file. If it is empty, the credentials of the environment, the user or
	// the machine are used.
	ServiceAccount string
	// Endpoint is the service's URL. The default is STORAGE_EMULATOR_HOST if that is set, and otherwise Google's endpoint.
	Endpoint string
}
