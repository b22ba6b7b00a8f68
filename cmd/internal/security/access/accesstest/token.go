// Package accesstest makes tokens for the access files of tests.
package accesstest

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
)

// NewToken generates a token, and the hash to put in the access file.
func NewToken() (token, sha256Hex string) {
	var random [32]byte
	rand.Read(random[:]) // never fails
	token = "skerry_" + base64.RawURLEncoding.EncodeToString(random[:])
	return token, HashToken(token)
}

// HashToken returns the hash of a token, as it is stored in an access file.
func HashToken(token string) string {
	hash := sha256.Sum256([]byte(token))
	return hex.EncodeToString(hash[:])
}
