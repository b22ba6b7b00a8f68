// Package cloudtest holds the shared tests of the packages gcs, azure, swift and cos. One mock server imitates all four
// services.
package cloudtest
