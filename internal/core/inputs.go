package core

// Input is a query parameter, a header field or a cookie that a route reads.
type Input struct {
	From KeySource // FromQuery, FromField or FromCookie
	Name string    // in lower case for a header field
}

// Inputs lists the inputs by which the routes of a listener may decide a restriction or a tenant. Package route builds and reads it.
type Inputs struct {
	Params     map[string][]Input // by the form of the name that is equal for all its spellings
	Fields     []Input            // header fields and cookies
	HasTenants bool               // some route with an input leads to a pool of data
}
