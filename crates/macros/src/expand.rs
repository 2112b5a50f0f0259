//! Generates the guarded function.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{AttrStyle, Error, Expr, FnArg, Ident, ItemFn, Pat, Path, ReturnType, Token};

struct Arguments {
    identifier: Expr,
    scope: Option<Expr>,
    client: Option<Expr>,
    policy: Option<Expr>,
    follow_deployment: Option<Expr>,
    /// The value of `timeout` or of `stream_timeout`. Both limit the body of the function.
    timeout: Option<Expr>,
    returns_stream: bool,
    on_error: Option<Path>,
    fallback: Option<Path>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        if input.is_empty() {
            return Err(
                input.error("the circuit's identifier is missing: #[circuit_breaker(\"payment_api\")]")
            );
        }
        let mut arguments = Self {
            identifier: input.parse()?,
            scope: None,
            client: None,
            policy: None,
            follow_deployment: None,
            timeout: None,
            returns_stream: false,
            on_error: None,
            fallback: None,
        };
        while !input.is_empty() {
            input.parse::<Token![,]>()?;
            if input.is_empty() {
                break;
            }
            let key: Ident = input.parse()?;
            input.parse::<Token![=]>()?;
            match key.to_string().as_str() {
                "scope" => once(&mut arguments.scope, &key, input.parse()?)?,
                "client" => once(&mut arguments.client, &key, input.parse()?)?,
                "policy" => once(&mut arguments.policy, &key, input.parse()?)?,
                "follow_deployment" => once(&mut arguments.follow_deployment, &key, input.parse()?)?,
                "timeout" | "stream_timeout" if arguments.timeout.is_some() => {
                    return Err(Error::new(
                        key.span(),
                        "set only one `timeout` or `stream_timeout`",
                    ));
                }
                "timeout" | "stream_timeout" => {
                    (arguments.timeout, arguments.returns_stream) = (Some(input.parse()?), key != "timeout");
                }
                "on_error" => once(&mut arguments.on_error, &key, input.parse()?)?,
                "fallback" => once(&mut arguments.fallback, &key, input.parse()?)?,
                other => {
                    let known = "scope, client, policy, follow_deployment, timeout, stream_timeout, on_error, fallback";
                    let message = format!("unknown argument `{other}`; available: {known}");
                    return Err(Error::new(key.span(), message));
                }
            }
        }
        Ok(arguments)
    }
}

fn once<T>(place: &mut Option<T>, key: &Ident, value: T) -> syn::Result<()> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(Error::new(key.span(), format!("duplicate argument `{key}`"))),
    }
}

/// The function with a guard around its body.
///
/// # Errors
/// The arguments are invalid, or the function cannot be guarded.
pub(crate) fn expand(arguments: TokenStream, function: TokenStream) -> syn::Result<TokenStream> {
    let arguments: Arguments = syn::parse2(arguments)?;
    let ItemFn {
        mut attrs,
        vis,
        modifiers,
        sig,
        block,
    } = syn::parse2(function)?;
    modifiers.require_empty()?;
    for attribute in &mut attrs {
        // `#![allow(..)]` at the beginning of the body has the same effect in front of the
        // function.
        attribute.style = AttrStyle::Outer;
    }
    let ReturnType::Type(_, returned) = &sig.output else {
        return Err(Error::new_spanned(
            &sig,
            "the function must return a `Result`, because the circuit counts its errors",
        ));
    };
    if let Some(constness) = &sig.constness {
        return Err(Error::new_spanned(
            constness,
            "a circuit cannot guard a `const` function",
        ));
    }

    if let Some(timeout) = &arguments.timeout
        && sig.asyncness.is_none()
    {
        return Err(Error::new_spanned(
            timeout,
            "only an `async` function can have a `timeout`: nothing can end the others from outside",
        ));
    }

    let guard = quote!(::brama_client::__guard);
    let Arguments {
        identifier, on_error, ..
    } = &arguments;
    let scope = option(arguments.scope.as_ref().map(|scope| quote!(#scope)));
    let client = option(arguments.client.as_ref().map(|client| quote!(#client)));
    let policy = option(arguments.policy.as_ref().map(|policy| quote!(#policy)));
    let follows = match &arguments.follow_deployment {
        Some(choice) => option(Some(quote!(#choice))),
        None => option(arguments.policy.is_none().then(|| quote!(false))),
    };
    let wait = sig.asyncness.map(|_| quote!(.await));
    let target = quote!(#client, #scope, #identifier, || #policy, #follows);
    let acquire = if sig.asyncness.is_some() {
        let limit = option(arguments.timeout.as_ref().map(|_| quote!(__brama_timeout)));
        quote!(#guard::acquire(#target, #limit).await)
    } else {
        quote!(#guard::acquire_blocking(#target))
    };
    let timeout = arguments
        .timeout
        .as_ref()
        .map(|timeout| quote!(let __brama_timeout = #timeout;));
    let otherwise = match &arguments.fallback {
        Some(fallback) => {
            let names = names(&sig.inputs)?;
            quote!({
                let (__brama_not_made, __brama_fallback) = __brama_refusal.begin_fallback();
                return __brama_fallback.end(#fallback(#(#names,)* __brama_not_made) #wait);
            })
        }
        None => quote!(
            return ::core::result::Result::Err(::core::convert::From::from(__brama_refusal.into_error()))
        ),
    };
    let classify_error = match on_error {
        Some(path) => quote!(#path(__brama_error)),
        None => quote!({
            #[allow(unused_imports)]
            use #guard::{ReasonOfError as _, ReasonOfPointer as _, ReasonOfText as _};
            (&&&#guard::ErrorRef(__brama_error)).reason()
        }),
    };
    let judge_value = quote!({
        #[allow(unused_imports)]
        use #guard::{EndingOfDebug as _, EndingOfResponse as _, EndingOfValue as _};
        (&&&#guard::Returned(__brama_value)).ending()
    });
    // This code never runs. It tells the compiler the type of the body, so that `?` in it knows the
    // error type.
    let hint = quote! {
        #[allow(unreachable_code, clippy::diverging_sub_expression, clippy::empty_loop, clippy::let_unit_value)]
        if false {
            let __brama_returned: #returned = loop {};
            return __brama_returned;
        }
    };
    // Without the braces of the block, which the compiler would call unnecessary.
    let body = &block.stmts;
    let run_async = |work| quote!(#guard::run(&mut __brama_permit, ::core::pin::pin!(#work)).await);
    let work = quote!(async move { #hint #(#body)* });
    let within = run_async(quote!(#guard::within(__brama_timeout, #work)));
    let run = match &arguments.timeout {
        Some(_) => quote! {
            match { let __brama_within = #within; __brama_within } {
                ::core::result::Result::Ok(__brama_result) => __brama_result,
                ::core::result::Result::Err(__brama_elapsed) => {
                    __brama_permit.failure(::std::string::ToString::to_string(&__brama_elapsed));
                    return ::core::result::Result::Err(::core::convert::From::from(__brama_elapsed));
                }
            }
        },
        None if sig.asyncness.is_some() => run_async(work.clone()),
        None => quote!(#guard::run_blocking(&mut __brama_permit, move || -> #returned { #(#body)* })),
    };
    let on_value = quote!(|__brama_value| #judge_value);
    let on_error = quote!(|__brama_error| #classify_error);
    let call = match arguments.returns_stream {
        true => quote!(#guard::run_stream(__brama_permit, __brama_timeout, #work, #on_error).await),
        false => quote! {
            #[allow(clippy::blocks_in_conditions, clippy::let_and_return, clippy::unused_unit)]
            let __brama_result: #returned = #run;
            #guard::complete(__brama_permit, &__brama_result, #on_value, #on_error);
            __brama_result
        },
    };
    Ok(quote! {
        #(#attrs)*
        #vis #sig {
            #timeout
            #[allow(unused_mut)]
            let mut __brama_permit = match #acquire {
                ::core::result::Result::Ok(__brama_permit) => __brama_permit,
                ::core::result::Result::Err(__brama_refusal) => #otherwise,
            };
            #call
        }
    })
}

fn option(value: Option<TokenStream>) -> TokenStream {
    match value {
        Some(value) => quote!(::core::option::Option::Some(#value)),
        None => quote!(::core::option::Option::None),
    }
}

/// The names of the parameters, which are passed to the fallback.
fn names(inputs: &Punctuated<FnArg, Token![,]>) -> syn::Result<Vec<Ident>> {
    let name = |input: &FnArg| match input {
        FnArg::Receiver(receiver) => Ok(Ident::new("self", receiver.self_token.span)),
        FnArg::Typed(typed) => match &*typed.pat {
            Pat::Ident(pattern) if pattern.subpat.is_none() => {
                let ident = &pattern.ident;
                Ok(format_ident!("{ident}", span = ident.span()))
            }
            pattern => Err(Error::new_spanned(
                pattern,
                "with `fallback`, each parameter needs a name, because it is passed to the fallback",
            )),
        },
    };
    inputs.iter().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(arguments: TokenStream, function: TokenStream) -> String {
        expand(arguments, function).map_or_else(|error| error.to_string(), |expanded| panic!("{expanded}"))
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let function = || {
            quote!(
                async fn f(a: u32) -> Result<u32, String> {
                    Ok(a)
                }
            )
        };
        assert!(error_of(quote!(), function()).contains("identifier is missing"));
        assert!(
            error_of(quote!("a", retries = 3), function())
                .contains("unknown argument `retries`; available: scope, client")
        );
        assert!(
            error_of(quote!("a", scope = "b", scope = "c"), function())
                .contains("duplicate argument `scope`")
        );
        assert!(error_of(quote!("a", timeout = t, stream_timeout = t), function()).contains("only one"));
        let without_result = error_of(
            quote!("a"),
            quote!(
                async fn f() {}
            ),
        );
        assert!(without_result.contains("return a `Result`"), "{without_result}");
        let nameless = quote!(
            fn f((a, b): (u32, u32)) -> Result<u32, String> {
                Ok(a + b)
            }
        );
        assert!(error_of(quote!("a", fallback = g), nameless.clone()).contains("needs a name"));
        assert!(error_of(quote!("a", timeout = t), nameless.clone()).contains("only an `async`"));
        assert!(expand(quote!("a"), nameless).is_ok());
        assert!(
            error_of(
                quote!("a"),
                quote!(
                    struct S;
                )
            )
            .contains("expected")
        );
    }

    #[test]
    fn attributes_and_visibility_are_kept() {
        let expanded = expand(
            quote!(NAME,),
            quote!(
                /// Documented.
                pub(crate) fn f(self: &Self) -> io::Result<()> {
                    Ok(())
                }
            ),
        );
        let expanded = expanded.unwrap().to_string();
        assert!(
            expanded.contains("Documented") && expanded.contains("pub (crate) fn f (self : & Self)"),
            "{expanded}"
        );
    }
}
