package core

// Input is a query parameter, a header field or a cookie that a route reads.
type Input struct {
	From KeySource // FromQuery, FromField or FromCookie
	Name string    // in lower case for a header field
}

// Inputs lists the inputs that a listener's routes match, set in a rewrite, or take a tenant from. Package route builds and reads it.
type Inputs struct {
	Params     map[string][]Input // by the part of the name that is equal in all its spellings
	Fields     []Input            // header fields and cookies
	HasTenants bool               // a route that has an input leads to a pool of data
}
