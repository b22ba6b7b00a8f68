// Package swift keeps objects in a container of OpenStack Swift.
package swift

// Options say where and as whom to log in. The store's address comes with the token.
type Options struct {
	AuthURL string
	// AuthVersion is 1 to 3; 0 takes it from AuthURL.
	AuthVersion                int
	Username, UserID, Password string
	// The user's domain; UserDomainName and UserDomainID count if these are empty.
	DomainName, DomainID               string
	UserDomainName, UserDomainID       string
	ProjectName, ProjectID             string
	ProjectDomainName, ProjectDomainID string
	Region                             string
}
