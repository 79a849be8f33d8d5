package roost

import (
	"fmt"
	"strings"
	"time"
)

// Roles are what a member does; a process may do both.
type Roles uint8

const (
	Balancer Roles = 1 << iota // takes traffic; may lead
	Agent                      // speaks for the nodes on its machine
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

// Member is a process of the cluster, as gossip knows it.
type Member struct {
	ID          MemberID    `json:"ID"`
	Incarnation Incarnation `json:"Incarnation"` // of the process: another one means that the member was restarted
	Roles       Roles       `json:"Roles"`
	Addr        string      `json:"Addr"`    // host:port of its gossip
	Version     string      `json:"Version"` // of Roost, for people

	// NameTaken says that another process had this one's name before it, and still has it. Such a member does not lead, and is no voter.
	NameTaken bool `json:"NameTaken"`
}

// At is how a process is known that shares its name with another one: by its address, too. No name has an @.
func (id MemberID) At(addr string) MemberID { return id + "@" + MemberID(addr) }

// Name is the name alone.
func (id MemberID) Name() MemberID {
	name, _, _ := strings.Cut(string(id), "@")
	return MemberID(name)
}

// SeedSource is where a member looks up addresses of others. It has one of File, SRV, Command and Bucket.
type SeedSource struct {
	Text    string // as it is written
	File    string
	SRV     string
	Command []string
	Dir     string // in which Command runs
	Bucket  *BucketObject
}

// SeedStatus is one SeedSource of a MembersStatus.
type SeedStatus struct {
	Source       string     `json:"source"`                  // without a command's arguments
	Seeds        int        `json:"seeds"`                   // addresses in its last answer
	Answered     *time.Time `json:"answered,omitempty"`      // when it last did; left out: not since the start
	FailingSince *time.Time `json:"failing_since,omitempty"` // what it said last counts meanwhile
	Problem      string     `json:"problem,omitempty"`       // why it fails
	Notes        []string   `json:"notes,omitempty"`         // what is wrong although it answers
}

// BucketObject names an object in S3, or in a store that speaks its protocol.
type BucketObject struct {
	Bucket, Key string
	Region      string // "": the store is asked
	Endpoint    string // http[s]://host[:port]; "": $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL, or AWS
}

func (o BucketObject) String() string { return "s3://" + o.Bucket + "/" + o.Key }

// Differences says in what the members are not one, worst first, as this balancer sees it. None: the cluster is whole, or this
// balancer is alone.
func (s *MembersStatus) Differences() []string {
	if len(s.Members) == 0 {
		return nil
	}
	var lines []string
	silent, behind, other := s.Apart()
	if s.Leader == "" {
		lines = append(lines, "nobody leads now, so tables stay as they are")
	}
	if !s.Majority && s.Decides == "gossip" {
		lines = append(lines, "this side has no majority, so it cannot add or remove voters")
	}
	for i := range s.Members {
		m := &s.Members[i]
		switch {
		case !m.NameTaken:
		case m.ID == s.Self:
			lines = append(lines, fmt.Sprintf("another process was %s before this one%s, so this one does not lead: give it another name with gossip.member", m.ID, s.first(m.ID)))
		case !strings.Contains(m.Roles, Balancer.String()): // an agent
			lines = append(lines, fmt.Sprintf("%s has a name that was taken: give it another one with --member", m.ID))
		default:
			lines = append(lines, fmt.Sprintf("%s has a name that was taken, so it does not lead: give it another one with gossip.member", m.ID))
		}
	}
	say := func(who []MemberID, one, several string) {
		if len(who) == 1 {
			lines = append(lines, string(who[0])+" "+one)
		} else if len(who) > 1 {
			lines = append(lines, names(who)+" "+several)
		}
	}
	var strange []MemberID
	for i := range s.Members {
		if s.Members[i].OtherStore {
			strange = append(strange, s.Members[i].ID)
		}
	}
	say(strange, "has another store", "have other stores")
	say(silent, "is silent", "are silent")
	say(behind, "has another table version", "have other table versions")
	say(other, "has other routes or pools", "have other routes or pools")
	return lines
}

// first says where the process is that had this balancer's name before it.
func (s *MembersStatus) first(name MemberID) string {
	for i := range s.Members {
		if m := &s.Members[i]; m.ID != name && m.ID.Name() == name && !m.NameTaken {
			return ", at " + m.Address
		}
	}
	return ""
}

// Apart lists the members that are not heard, and of those that are, who serves by another epoch than this balancer, and who has
// another configuration. What a member has not said yet is no difference.
func (s *MembersStatus) Apart() (silent, epoch, config []MemberID) {
	own := ""
	for i := range s.Members {
		if s.Members[i].ID == s.Self {
			own = s.Members[i].Config
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		if !m.Heard {
			silent = append(silent, m.ID)
			continue
		}
		if m.Epoch != "" && m.Epoch != s.Epoch {
			epoch = append(epoch, m.ID)
		}
		if m.Config != "" && m.Config != own {
			config = append(config, m.ID)
		}
	}
	return silent, epoch, config
}

// Sentence is the cluster in one sentence, the worst difference first.
func (s *MembersStatus) Sentence() string {
	if len(s.Members) == 0 {
		return "this balancer is alone"
	}
	heard := 0
	for i := range s.Members {
		if s.Members[i].Heard {
			heard++
		}
	}
	count := fmt.Sprintf("%d members", heard)
	if heard == 1 {
		count = "1 member"
	}
	if heard < len(s.Members) {
		count = fmt.Sprintf("%d of %d members heard", heard, len(s.Members))
	}
	if s.Leader != "" {
		count += ", " + string(s.Leader) + " leads"
	}
	switch lines := s.Differences(); len(lines) {
	case 0:
		return count + ", all agree"
	case 1:
		return lines[0] + "; " + count
	case 2:
		return lines[0] + ", and 1 more difference; " + count
	default:
		return fmt.Sprintf("%s, and %d more differences; %s", lines[0], len(lines)-1, count)
	}
}

// maxNames is how many members a sentence names.
const maxNames = 5

func names(who []MemberID) string {
	var b strings.Builder
	for i, id := range who {
		switch {
		case i == maxNames:
			fmt.Fprintf(&b, " and %d more", len(who)-i)
			return b.String()
		case i > 0 && i == len(who)-1:
			b.WriteString(" and ")
		case i > 0:
			b.WriteString(", ")
		}
		b.WriteString(string(id))
	}
	return b.String()
}
