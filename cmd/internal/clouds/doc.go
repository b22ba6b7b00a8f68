// Package clouds connects storage/objects to the stores other than S3.
//
// It is here, and not below storage, so that only the command is built with the clouds'
// libraries. Each package below has the settings of one service, which are an
// objects.Connector, and a build tag that leaves the rest of it out: nogcs, noazure,
// noswift, nocos. storage/objects/DESIGN.md says what is assumed of each service.
package clouds
