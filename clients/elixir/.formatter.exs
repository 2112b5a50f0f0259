[inputs: ["{mix,.formatter}.exs", "{bench,conformance,lib,test}/**/*.{ex,exs}"]]
