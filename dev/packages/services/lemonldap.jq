# Turns LemonLDAP::NG's demo configuration into an OpenID Connect provider for Tiercel.
. + {
  domain: "example.org",
  portal: "https://sso.example.org/",
  captcha_mail_enabled: 0,
  captcha_register_enabled: 0,
  portalDisplayRegister: 0,
  groups: {"soc-leads": "$uid eq 'dwho'"},
  issuerDBOpenIDConnectActivation: 1,
  oidcServiceKeyIdSig: "test",
  oidcServicePrivateKeySig: $private_key,
  oidcServicePublicKeySig: $public_key,
  oidcRPMetaDataExportedVars: {tiercel: {preferred_username: "uid", groups: "groups"}},
  oidcRPMetaDataOptions: {
    tiercel: {
      oidcRPMetaDataOptionsBypassConsent: 1,
      oidcRPMetaDataOptionsClientID: "tiercel",
      oidcRPMetaDataOptionsClientSecret: $client_secret,
      oidcRPMetaDataOptionsIDTokenSignAlg: "RS256",
      oidcRPMetaDataOptionsRedirectUris: "https://example.org/tiercel/api/v1/login/oidc/callback",
      oidcRPMetaDataOptionsRequirePKCE: 1
    }
  }
}
