// The fields of Kubernetes objects that these tests use.

export interface Metadata {
  readonly name: string;
  readonly namespace: string;
  readonly uid: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly deletionTimestamp?: string;
}

export interface Probe {
  readonly httpGet: { readonly scheme: string; readonly port: string; readonly path: string };
  readonly periodSeconds: number;
  readonly timeoutSeconds: number;
  readonly failureThreshold: number;
}

export interface FieldRef {
  readonly fieldRef: { readonly fieldPath: string };
}

export interface Container {
  readonly name: string;
  readonly image: string;
  readonly securityContext: object;
  readonly command: readonly string[];
  readonly args?: readonly string[];
  readonly env?: readonly { name: string; value?: string; valueFrom?: FieldRef }[];
  readonly envFrom?: readonly { secretRef: { name: string } }[];
  readonly ports?: readonly { name: string; containerPort: number }[];
  readonly volumeMounts?: readonly { name: string; mountPath: string }[];
  readonly startupProbe?: Probe;
  readonly livenessProbe?: Probe;
  readonly readinessProbe?: Probe;
}

interface Keys {
  readonly name: string;
  readonly items: readonly { key: string; path: string }[];
}

export interface Projection {
  readonly secret?: Keys;
  readonly configMap?: Keys;
  readonly serviceAccountToken?: { readonly path: string };
  readonly downwardAPI?: { readonly items: readonly (FieldRef & { path: string })[] };
}

export interface Volume {
  readonly name: string;
  readonly persistentVolumeClaim?: { readonly claimName: string };
  readonly projected?: { readonly defaultMode: number; readonly sources: readonly Projection[] };
}

export interface Pod {
  readonly metadata: Metadata;
  readonly spec: {
    readonly nodeName?: string;
    readonly restartPolicy: string;
    readonly serviceAccountName: string;
    readonly securityContext: Readonly<Record<'runAsUser' | 'runAsGroup' | 'fsGroup', number>>;
    readonly containers: readonly [Container];
    readonly volumes: readonly Volume[];
  };
}

export interface Service {
  readonly metadata: Metadata;
  readonly spec: {
    readonly clusterIP: string;
    readonly ports: readonly { name: string; port: number }[];
  };
}

export interface EndpointSlice {
  readonly metadata: Metadata;
  readonly ports: readonly { name: string; port: number }[] | null;
  readonly endpoints:
    readonly { addresses: [string]; hostname?: string; conditions: { ready: boolean } }[] | null;
}

/** A Secret, whose values are in base64, or a ConfigMap. */
export interface WithData {
  readonly data?: Readonly<Record<string, string>>;
}
