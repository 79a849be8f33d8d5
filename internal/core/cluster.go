package core

import (
	"strings"
)

// Roles is the set of a member's roles. A process may have both.
type Roles uint8

const (
	Balancer Roles = 1 << iota // serves traffic and may lead
	Agent                      // announces the nodes on its machine
)

func (r Roles) String() string {
	var all []string
	if r&Balancer != 0 {
		all = append(all, "balancer")
	}
	if r&Agent != 0 {
		all = append(all, "agent")
	}
	return strings.Join(all, ",")
}

// Member is a process in the cluster, as seen through gossip.
type Member struct {
	ID          MemberID    `json:"ID"`
	Incarnation Incarnation `json:"Incarnation"` // changes when the member restarts
	Roles       Roles       `json:"Roles"`
	Addr        string      `json:"Addr"`    // gossip address, host:port
	Version     string      `json:"Version"` // Roost version, for display

	// NameTaken is set if another process had this member's name first and still has it. Such a
	// member neither leads nor votes.
	NameTaken bool `json:"NameTaken"`
}

// SeedSource is a place where a member looks up the addresses of other members. Exactly one of
// File, SRV, Command and Bucket is set.
type SeedSource struct {
	Text    string        `setting:",custom"` // as written in the configuration
	File    string        `setting:"-"`
	SRV     string        `setting:"-"`
	Command []string      `setting:"-"`
	Dir     string        `setting:"-"` // working directory of Command
	Bucket  *BucketObject `setting:"-"`
}

// BucketObject names an object in S3 or in an S3-compatible store.
type BucketObject struct {
	Bucket, Key string
	Region      string // "" to look it up from the store
	Endpoint    string // http[s]://host[:port]; "": $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL, or AWS
}

func (o BucketObject) String() string { return "s3://" + o.Bucket + "/" + o.Key }
