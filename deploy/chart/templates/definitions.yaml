{{- /* One definition for each file in definitions/, with what all kinds share. As templates, unlike crds/, they follow helm upgrade. */}}
{{- range $path, $_ := .Files.Glob "definitions/*.yaml" }}
{{- $kind := $.Files.Get $path | fromYaml }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $kind.names.plural }}.berth.io
  labels: {berth.io/owned: "true"}
  annotations:
    helm.sh/resource-policy: keep
    {{- include "berth.versionAnnotation" $ | nindent 4 }}
spec:
  group: berth.io
  scope: {{ $kind.scope }}
  names:
    categories: [berth]
    {{- toYaml $kind.names | nindent 4 }}
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        {{- range $kind.columns }}
        - {{ toJson . }}
        {{- end }}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          description: {{ quote $kind.description }}
          type: object
          required: [spec]
          {{- with $kind.rules }}
          x-kubernetes-validations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          properties:
            spec:
              type: object
              {{- toYaml $kind.spec | nindent 14 }}
            status:
              type: object
              properties:
                {{- toYaml $kind.status | nindent 16 }}
                digest: {type: string, description: "Hash of the settings in Berth, which the operator uses to detect changes made outside Kubernetes."}
                observedGeneration: {type: integer, format: int64}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
{{- end }}
