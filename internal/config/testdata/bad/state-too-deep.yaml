state: /a/directory/whose/name/was/made/by/a/program/that/knows/no/end/0123456789abcdef0123456789abcdef0123456789abcdef
pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
